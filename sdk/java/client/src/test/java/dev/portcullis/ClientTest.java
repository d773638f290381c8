package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.portcullis.junit.PortcullisExtension;
import dev.portcullis.v1.AccessRequest;
import dev.portcullis.v1.AuthorizationGrpc;
import dev.portcullis.v1.CheckRequest;
import dev.portcullis.v1.CreateEntitlementRequest;
import dev.portcullis.v1.Decision;
import dev.portcullis.v1.Entitlement;
import dev.portcullis.v1.EntitlementsGrpc;
import dev.portcullis.v1.ExportRelationshipsRequest;
import dev.portcullis.v1.ImportRelationshipsRequest;
import dev.portcullis.v1.ImportRelationshipsResponse;
import dev.portcullis.v1.RelationshipsGrpc;
import dev.portcullis.v1.ReviewAlternative;
import dev.portcullis.v1.ReviewStep;
import dev.portcullis.v1.WatchResponse;
import io.grpc.Status;
import io.grpc.stub.StreamObserver;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(PortcullisExtension.class)
@Timeout(120)
class ClientTest {
  private static final Ref ALICE = Ref.object("user", "alice");
  private static final Ref PLAN = Ref.object("document", "plan");

  @Test
  void guardsDecideWhetherWritesApply(Portcullis client) {
    client.createRole("owner", List.of("document#share"));
    NewGrant share = NewGrant.of(Ref.object("user", "bob"), "owner", PLAN);
    WriteOption guard = WriteOption.onlyIf(Check.of(ALICE, "share", PLAN));
    assertEquals("PRECONDITION_FAILED",
        assertThrows(PortcullisException.class, () -> client.grant(share, guard)).reason());
    client.grant(NewGrant.of(ALICE, "owner", PLAN));
    assertEquals("user:bob", client.grant(share, guard).getSubject());
  }

  @Test
  void accessIsRequestedAndReviewed(Portcullis client) {
    client.createRole("support", List.of("document#view"));
    ReviewAlternative.Builder reviewers = ReviewAlternative.newBuilder().setApprovals(1).addReviewers("user:lena");
    EntitlementsGrpc.newBlockingStub(client.channel()).createEntitlement(CreateEntitlementRequest.newBuilder()
        .setEntitlement(Entitlement.newBuilder().setId("help").setRole("support").setScope("document:plan")
            .addWho("user:alice").addSteps(ReviewStep.newBuilder().addAlternatives(reviewers))).build());
    Portcullis alice = client.actingFor(ALICE);
    Portcullis lena = client.actingFor(Ref.object("user", "lena"));
    NewAccessRequest access = NewAccessRequest.of("help").withDuration(Duration.ofMinutes(10));
    AccessRequest denied = lena.denyRequest(alice.requestAccess(access).getId(), WriteOption.reason("no"));
    assertEquals(AccessRequest.State.STATE_DENIED, denied.getState());

    String id = alice.requestAccess(access).getId();
    Approval stale = Approval.of(id, lena.requestsToReview().toList().getFirst().getPermissionsDigest());
    client.updateRole("support", List.of("document#view", "document#edit"));
    assertEquals("PERMISSIONS_CHANGED",
        assertThrows(PortcullisException.class, () -> lena.approveRequest(stale)).reason());
    lena.approveRequest(Approval.of(id, lena.getRequest(id).getPermissionsDigest()));
    assertTrue(client.isAllowed(ALICE, "edit", PLAN));
  }

  @Test
  void asynchronousStubsGetTheTenant(Portcullis client) throws Exception {
    client.writeSchema(ListsTest.SCHEMA);
    CompletableFuture<Void> imported = new CompletableFuture<>();
    StreamObserver<ImportRelationshipsRequest> requests =
        RelationshipsGrpc.newStub(client.channel()).importRelationships(new StreamObserver<>() {
          @Override
          public void onNext(ImportRelationshipsResponse progress) {}

          @Override
          public void onError(Throwable error) {
            imported.completeExceptionally(error);
          }

          @Override
          public void onCompleted() {
            imported.complete(null);
          }
        });
    for (String text : List.of("document:plan#viewer@user:alice", "document:plan#viewer@user:bob")) {
      requests.onNext(ImportRelationshipsRequest.newBuilder().addRelationships(text).build());
    }
    requests.onCompleted();
    imported.get();

    CheckRequest check = CheckRequest.newBuilder().setItem(Check.of(ALICE, "view", PLAN).item).build();
    assertEquals(Decision.DECISION_ALLOW,
        AuthorizationGrpc.newFutureStub(client.channel()).check(check).get().getDecision());
    List<String> exported = new ArrayList<>();
    RelationshipsGrpc.newBlockingStub(client.channel())
        .exportRelationships(ExportRelationshipsRequest.getDefaultInstance())
        .forEachRemaining(part -> exported.addAll(part.getRelationshipsList()));
    assertEquals(2, exported.size());
  }

  @Test
  void closingEndsWatchesAndCalls(Portcullis client) {
    Stream<WatchResponse> closed = client.watch(Watch.fromNow());
    closed.forEach(checkpoint -> CompletableFuture.runAsync(closed::close));

    Stream<WatchResponse> open = client.watch(Watch.fromNow());
    assertEquals(Status.Code.CANCELLED,
        assertThrows(PortcullisException.class, () -> open.forEach(checkpoint -> client.close())).code());
    assertEquals("the client is closed",
        assertThrows(PortcullisException.class, () -> client.isAllowed(ALICE, "view", PLAN)).getMessage());
  }
}
