package dev.portcullis;

import dev.portcullis.v1.ListResourcesRequest;
import java.util.Map;

/** Asks for the resources of a type on which a subject has a permission. */
public final class ResourceLookup {
  final ListResourcesRequest request;
  final boolean includesConditional;

  private ResourceLookup(ListResourcesRequest.Builder request, boolean includesConditional) {
    this.request = request.build();
    this.includesConditional = includesConditional;
  }

  /** Returns a strict lookup that omits conditional results. */
  public static ResourceLookup of(Ref subject, String permission, String resourceType) {
    return new ResourceLookup(ListResourcesRequest.newBuilder().setStrict(true).setSubject(subject.toString())
        .setPermission(Require.text("permission", permission))
        .setResourceType(Require.text("resource type", resourceType)), false);
  }

  /** Limits the results to an object and its descendants by the relation {@code parent}. */
  public ResourceLookup within(Ref scope) {
    return new ResourceLookup(request.toBuilder().setWithin(scope.toString()), includesConditional);
  }

  /** Sets the parameters of caveats, as in {@link Check#withContext}. */
  public ResourceLookup withContext(Map<String, ?> parameters) {
    return new ResourceLookup(request.toBuilder().setContext(Encoding.context(parameters)), includesConditional);
  }

  /** Adds the results that depend on missing caveat parameters, which are not allowed yet. */
  public ResourceLookup withConditional() {
    return new ResourceLookup(request.toBuilder(), true);
  }

  /**
   * With false, a type that the schema lacks gives no results instead of {@code TYPE_NOT_FOUND}. In a tenant without a
   * schema, that saves a round trip.
   */
  public ResourceLookup withStrict(boolean isStrict) {
    return new ResourceLookup(request.toBuilder().setStrict(isStrict), includesConditional);
  }
}
