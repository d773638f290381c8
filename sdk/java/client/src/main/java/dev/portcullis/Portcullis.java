package dev.portcullis;

import com.google.protobuf.FieldMask;
import dev.portcullis.v1.AccessRequest;
import dev.portcullis.v1.AccessRequestsGrpc;
import dev.portcullis.v1.ApprovalStatus;
import dev.portcullis.v1.AuthorizationGrpc;
import dev.portcullis.v1.BatchCheckContextualRequest;
import dev.portcullis.v1.BatchCheckRequest;
import dev.portcullis.v1.BatchCheckResponse;
import dev.portcullis.v1.CheckContextualRequest;
import dev.portcullis.v1.CheckItem;
import dev.portcullis.v1.CheckRequest;
import dev.portcullis.v1.ContextualAuthorizationGrpc;
import dev.portcullis.v1.CreateRoleRequest;
import dev.portcullis.v1.DeleteObjectRequest;
import dev.portcullis.v1.DeleteObjectResponse;
import dev.portcullis.v1.DeleteRelationshipsRequest;
import dev.portcullis.v1.DeleteRelationshipsResponse;
import dev.portcullis.v1.DeleteRoleRequest;
import dev.portcullis.v1.EditRoleRequest;
import dev.portcullis.v1.GetAccessRequestRequest;
import dev.portcullis.v1.Grant;
import dev.portcullis.v1.GrantsGrpc;
import dev.portcullis.v1.ListAccessRequestsRequest;
import dev.portcullis.v1.ListApprovalStatusesResponse;
import dev.portcullis.v1.ReadRelationshipsRequest;
import dev.portcullis.v1.ReadRelationshipsResponse;
import dev.portcullis.v1.RelationshipsGrpc;
import dev.portcullis.v1.ReplaceSubjectsRequest;
import dev.portcullis.v1.ReplaceSubjectsResponse;
import dev.portcullis.v1.ReviewAccessRequestRequest;
import dev.portcullis.v1.RevokeGrantsRequest;
import dev.portcullis.v1.RolesGrpc;
import dev.portcullis.v1.SchemasGrpc;
import dev.portcullis.v1.Verdict;
import dev.portcullis.v1.WatchResponse;
import dev.portcullis.v1.WriteRelationshipsRequest;
import dev.portcullis.v1.WriteRelationshipsResponse;
import dev.portcullis.v1.WriteSchemaRequest;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientInterceptor;
import io.grpc.ClientInterceptors;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * Calls a cluster. It is safe for concurrent use, and an application needs only one.
 *
 * <pre>{@code
 * try (Portcullis client = Portcullis.builder("10.0.0.1:8620", "10.0.0.2:8620", "10.0.0.3:8620").build()) {
 *   boolean isAllowed = client.isAllowed(Ref.object("user", userId), "view", Ref.object("document", documentId));
 * }
 * }</pre>
 *
 * <p>Calls block, fail over between nodes, and throw {@link PortcullisException}. Treat every error of a check as a
 * denial, and do not cache an allow. Streams are lazy: an error while reading one means that it is incomplete.
 */
public final class Portcullis implements AutoCloseable {
  private static final Metadata.Key<String> PURPOSE = Settings.header("portcullis-purpose");

  private final Pool pool;
  private final Settings settings;
  private final List<ClientInterceptor> interceptors;
  private final Channel channel;

  Portcullis(Pool pool, Settings settings, List<ClientInterceptor> interceptors) {
    this.pool = pool;
    this.settings = settings;
    this.interceptors = List.copyOf(interceptors);
    channel = ClientInterceptors.intercept(new ClusterChannel(pool, settings), this.interceptors);
  }

  /** Starts configuring a client for nodes given as {@code host:port}. Each address of a DNS name is a node. */
  public static ClientBuilder builder(String... endpoints) {
    return builder(List.of(endpoints));
  }

  /** Works like {@link #builder(String...)}. */
  public static ClientBuilder builder(List<String> endpoints) {
    return new ClientBuilder(endpoints);
  }

  /** Returns a client for another tenant that shares this client's connections. */
  public Portcullis forTenant(String tenant) {
    return with(Require.text("tenant", tenant), settings.actingFor());
  }

  /** Returns a client whose calls have that subject's identity and rights. It needs the right {@code impersonate}. */
  public Portcullis actingFor(Ref subject) {
    Require.headerValue("subject", subject.toString());
    return with(settings.tenant(), subject);
  }

  /** Returns the tenant of calls that name none, or an empty string for the default one. */
  public String tenant() {
    return settings.tenant();
  }

  /**
   * Returns the channel for generated stubs, as in {@code LocksGrpc.newBlockingStub(client.channel())}. Their calls
   * get the client's tenant, credential, failover and idempotency keys, and a stub's deadline replaces its timeout.
   * {@link PortcullisException#from} converts their errors.
   */
  public Channel channel() {
    return channel;
  }

  /** Returns whether a subject has a permission on a resource. A conditional decision gives false. */
  public boolean isAllowed(Ref subject, String permission, Ref resource, ReadOption... options) {
    return check(Check.of(subject, permission, resource), options).isAllowed();
  }

  /** Returns the full decision. A denial is not an error. */
  public CheckResult check(Check check, ReadOption... options) {
    ReadOption.Settings read = ReadOption.combine(options);
    // The contextual methods need another right, even without relationships.
    return CheckResult.of(Errors.translate(() -> read.relationships.isEmpty()
        ? AuthorizationGrpc.newBlockingStub(marked(read)).check(
            CheckRequest.newBuilder().setItem(check.item).setConsistency(read.consistency).build())
        : ContextualAuthorizationGrpc.newBlockingStub(marked(read)).checkContextual(CheckContextualRequest.newBuilder()
            .setItem(check.item).setConsistency(read.consistency).addAllRelationships(read.relationships).build())));
  }

  /** Evaluates up to 10,000 checks at one revision, and returns their results in order. Each can have an error. */
  public List<CheckResult> checkBatch(List<Check> checks, ReadOption... options) {
    ReadOption.Settings read = ReadOption.combine(options);
    List<CheckItem> items = checks.stream().map(check -> check.item).toList();
    BatchCheckResponse response = Errors.translate(() -> read.relationships.isEmpty()
        ? AuthorizationGrpc.newBlockingStub(marked(read)).batchCheck(
            BatchCheckRequest.newBuilder().addAllItems(items).setConsistency(read.consistency).build())
        : ContextualAuthorizationGrpc.newBlockingStub(marked(read)).batchCheckContextual(
            BatchCheckContextualRequest.newBuilder().addAllItems(items).setConsistency(read.consistency)
                .addAllRelationships(read.relationships).build()));
    if (response.getResultsCount() != items.size()) {
      throw Errors.malformed("has " + response.getResultsCount() + " results for " + items.size() + " checks");
    }
    return response.getResultsList().stream().map(item -> CheckResult.of(item, response.getEvaluation())).toList();
  }

  /**
   * Returns resources in the order of their IDs. If a node fails, the lookup resumes without gaps or duplicates. Close
   * the stream unless you read it to its end.
   */
  public Stream<Found> lookupResources(ResourceLookup lookup, ReadOption... options) {
    return LookupReader.of(channel, lookup, PageRequest.UNLIMITED, options).stream();
  }

  /** Returns subjects like {@link #lookupResources}. A wildcard comes last, with its exclusions. */
  public Stream<Found> lookupSubjects(SubjectLookup lookup, ReadOption... options) {
    return LookupReader.of(channel, lookup, PageRequest.UNLIMITED, options).stream();
  }

  /** Returns one page of {@link #lookupResources}. */
  public Page lookupResourcesPage(ResourceLookup lookup, PageRequest page, ReadOption... options) {
    return LookupReader.of(channel, lookup, page, options).page();
  }

  /** Returns one page of {@link #lookupSubjects}. */
  public Page lookupSubjectsPage(SubjectLookup lookup, PageRequest page, ReadOption... options) {
    return LookupReader.of(channel, lookup, page, options).page();
  }

  /**
   * Returns the next rows that the subject may see, in the order of the application's query. One batch of checks
   * allows all of them, after the last query. Exceptions of the callbacks pass through unchanged.
   */
  public <R> RowPage<R> permittedPage(RowPageRequest<R> request) {
    return new RowScan<>(this, request).run();
  }

  /**
   * Returns the unescaped IDs of all results of a lookup, for a query's {@code id = ANY(?)}. With more than the limit,
   * it fails with {@code LIST_LIMIT_EXCEEDED}. It waits up to 30 s for the tenant's quota.
   */
  public List<String> permittedIds(ResourceLookup lookup, int limit, ReadOption... options) {
    Require.that(limit > 0, "the limit must be positive");
    Require.that(!lookup.includesConditional, "a conditional result is not permitted: use lookupResources");
    List<String> ids = new QuotaWait(QuotaWait.TOTAL_MAX).call(() -> {
      try (Stream<Found> results = lookupResources(lookup, options)) {
        return RowScan.idsOf(results).limit(limit + 1L).toList();
      }
    });
    if (ids.size() > limit) {
      throw Errors.listLimit("`" + lookup.request.getSubject() + "` has more than " + limit
          + " permitted IDs: raise the limit, or use within or permittedPage");
    }
    return ids;
  }

  /** Applies updates in one transaction, in order. They must fit in 4 MiB. */
  public WriteRelationshipsResponse write(List<Update> updates, WriteOption... options) {
    var request = WriteRelationshipsRequest.newBuilder().setOptions(WriteOption.combine(options));
    updates.forEach(update -> request.addUpdates(update.message));
    return call(RelationshipsGrpc.getWriteRelationshipsMethod(), request.build());
  }

  /** Returns the relationships that match a filter, sorted. It reads them page by page. */
  public Stream<Relationship> readRelationships(Filter filter, ReadOption... options) {
    ReadOption.Settings read = ReadOption.combine(options);
    Require.that(read.relationships.isEmpty(), "contextual relationships apply only to checks and lookups");
    var request = ReadRelationshipsRequest.newBuilder().setFilter(filter.message).setConsistency(read.consistency);
    return pages(token -> call(RelationshipsGrpc.getReadRelationshipsMethod(), request.setPageToken(token).build()),
        ReadRelationshipsResponse::getNextPageToken)
        .flatMap(page -> page.getRelationshipsList().stream()).map(Relationship::raw);
  }

  /** Atomically deletes the relationships that match a filter. If over 100,000 match, it fails and deletes nothing. */
  public DeleteRelationshipsResponse deleteRelationships(Filter filter, WriteOption... options) {
    return call(RelationshipsGrpc.getDeleteRelationshipsMethod(), DeleteRelationshipsRequest.newBuilder()
        .setFilter(filter.message).setOptions(WriteOption.combine(options)).build());
  }

  /** Atomically makes these subjects the only ones in a relation of a resource. With none, it empties the relation. */
  public ReplaceSubjectsResponse replaceSubjects(
      Ref resource, String relation, Collection<Ref> subjects, WriteOption... options) {
    return call(RelationshipsGrpc.getReplaceSubjectsMethod(), ReplaceSubjectsRequest.newBuilder()
        .setResource(resource.toString()).setRelation(Require.text("relation", relation))
        .addAllSubjects(subjects.stream().map(Ref::toString).toList())
        .setOptions(WriteOption.combine(options)).build());
  }

  /** Atomically deletes every relationship, and revokes every grant, that names an object on either side. */
  public DeleteObjectResponse deleteObject(Ref object, WriteOption... options) {
    return call(RelationshipsGrpc.getDeleteObjectMethod(), DeleteObjectRequest.newBuilder()
        .setObject(object.toString()).setOptions(WriteOption.combine(options)).build());
  }

  /** Creates a grant, and returns it with its ID. */
  public Grant grant(NewGrant grant, WriteOption... options) {
    return call(GrantsGrpc.getCreateGrantMethod(),
        grant.request.toBuilder().setOptions(WriteOption.combine(options)).build()).getGrant();
  }

  /** Ends a grant. Once it returns, no node allows access through that grant. */
  public void revoke(String grantId, WriteOption... options) {
    call(GrantsGrpc.getRevokeGrantsMethod(), RevokeGrantsRequest.newBuilder()
        .addIds(Require.text("grant ID", grantId)).setOptions(WriteOption.combine(options)).build());
  }

  /** Replaces the tenant's schema. */
  public void writeSchema(String schema, WriteOption... options) {
    call(SchemasGrpc.getWriteSchemaMethod(), WriteSchemaRequest.newBuilder()
        .setSchema(Require.text("schema", schema)).setOptions(WriteOption.combine(options)).build());
  }

  /** Creates a role with permissions such as {@code document#view}. */
  public void createRole(String id, Collection<String> permissions, WriteOption... options) {
    call(RolesGrpc.getCreateRoleMethod(), CreateRoleRequest.newBuilder().setId(Require.text("role", id))
        .addAllPermissions(permissions).setOptions(WriteOption.combine(options)).build());
  }

  /** Replaces a role's permissions, which affects all of its grants. It keeps the roles that it inherits. */
  public void updateRole(String id, Collection<String> permissions, WriteOption... options) {
    call(RolesGrpc.getEditRoleMethod(), EditRoleRequest.newBuilder().setId(Require.text("role", id))
        .addAllPermissions(permissions).setUpdateMask(FieldMask.newBuilder().addPaths("permissions"))
        .setOptions(WriteOption.combine(options)).build());
  }

  /** Deletes a role that no live grant and no other role uses. */
  public void deleteRole(String id, WriteOption... options) {
    call(RolesGrpc.getDeleteRoleMethod(), DeleteRoleRequest.newBuilder()
        .setId(Require.text("role", id)).setOptions(WriteOption.combine(options)).build());
  }

  /** Requests a role for the caller. Give the justification as {@link WriteOption#reason}. */
  public AccessRequest requestAccess(NewAccessRequest access, WriteOption... options) {
    return call(AccessRequestsGrpc.getCreateAccessRequestMethod(),
        access.request.toBuilder().setOptions(WriteOption.combine(options)).build()).getRequest();
  }

  /** Returns an access request, with what a reviewer needs in order to approve it. */
  public ApprovalStatus getRequest(String id) {
    return call(AccessRequestsGrpc.getGetApprovalStatusMethod(),
        GetAccessRequestRequest.newBuilder().setId(Require.text("request ID", id)).build()).getStatus();
  }

  /** Returns the access requests that await the caller's review. It reads them page by page. */
  public Stream<ApprovalStatus> requestsToReview() {
    var request = ListAccessRequestsRequest.newBuilder().setToReview(true);
    return pages(token -> call(AccessRequestsGrpc.getListApprovalStatusesMethod(), request.setPageToken(token).build()),
        ListApprovalStatusesResponse::getNextPageToken).flatMap(page -> page.getStatusesList().stream());
  }

  /** Approves a request. It stays pending if it needs more approvals. */
  public AccessRequest approveRequest(Approval approval, WriteOption... options) {
    return call(AccessRequestsGrpc.getApproveAccessRequestMethod(),
        approval.request.toBuilder().setOptions(WriteOption.combine(options)).build()).getRequest();
  }

  /** Denies a request. It stays pending if its entitlement needs more denials. */
  public AccessRequest denyRequest(String id, WriteOption... options) {
    return call(AccessRequestsGrpc.getReviewAccessRequestMethod(), ReviewAccessRequestRequest.newBuilder()
        .setId(Require.text("request ID", id)).setVerdict(Verdict.VERDICT_DENY)
        .setOptions(WriteOption.combine(options)).build()).getRequest();
  }

  /**
   * Returns each commit once, in order, and checkpoints between them. The watch starts when the stream is first read,
   * with a checkpoint. If a node fails or goes silent, it resumes on another.
   *
   * <p>The stream ends only when it is closed, which any thread may do. After an error of the kind
   * {@code UNAVAILABLE}, watch again {@link Watch#after} the token of the last message's position.
   */
  public Stream<WatchResponse> watch(Watch watch) {
    WatchReader reader = new WatchReader(channel, watch.request);
    return Responses.stream(reader::next).onClose(reader::close);
  }

  /** Ends all calls and connections, including those of the clients that share them. */
  @Override
  public void close() {
    pool.close();
  }

  private Portcullis with(String tenant, Ref subject) {
    Settings changed = new Settings(tenant, subject, settings.token(), settings.isSecure(), settings.limits());
    return new Portcullis(pool, changed, interceptors);
  }

  private <Q, R> R call(MethodDescriptor<Q, R> method, Q request) {
    return Errors.translate(() -> ClientCalls.blockingUnaryCall(channel, method, CallOptions.DEFAULT, request));
  }

  private Channel marked(ReadOption.Settings read) {
    if (!read.isFilter) {
      return channel;
    }
    Metadata mark = new Metadata();
    mark.put(PURPOSE, "filter");
    return ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(mark));
  }

  private static <P> Stream<P> pages(Function<String, P> read, Function<P, String> nextToken) {
    AtomicReference<String> token = new AtomicReference<>("");
    return Responses.stream(() -> {
      if (token.get() == null) {
        return null;
      }
      P page = read.apply(token.get());
      token.set(nextToken.apply(page).isEmpty() ? null : nextToken.apply(page));
      return page;
    });
  }
}
