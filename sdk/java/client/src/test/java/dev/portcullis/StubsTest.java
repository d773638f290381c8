package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.portcullis.v1.AuthorizationGrpc;
import dev.portcullis.v1.CredentialsGrpc;
import dev.portcullis.v1.OffboardSubjectRequest;
import dev.portcullis.v1.OffboardSubjectResponse;
import dev.portcullis.v1.OffboardingGrpc;
import dev.portcullis.v1.StreamCheckRequest;
import dev.portcullis.v1.StreamCheckResponse;
import dev.portcullis.v1.WatchGrpc;
import dev.portcullis.v1.WatchRequest;
import dev.portcullis.v1.WatchResponse;
import dev.portcullis.v1.WhoAmIRequest;
import dev.portcullis.v1.WhoAmIResponse;
import io.grpc.CallCredentials;
import io.grpc.Metadata;
import io.grpc.Server;
import io.grpc.StatusException;
import io.grpc.StatusRuntimeException;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.ServerCallStreamObserver;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests generated stubs on the client's channel. The first of its two nodes is down. */
@Timeout(30)
class StubsTest {
  private final CountDownLatch cancelled = new CountDownLatch(1);
  private Server server;
  private Portcullis client;

  @BeforeEach
  void start() throws IOException {
    server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
        .addService(new CredentialsGrpc.CredentialsImplBase() {
          @Override
          public void whoAmI(WhoAmIRequest request, StreamObserver<WhoAmIResponse> responses) {
            responses.onNext(WhoAmIResponse.getDefaultInstance());
            responses.onCompleted();
          }
        })
        .addService(new AuthorizationGrpc.AuthorizationImplBase() {
          @Override
          public StreamObserver<StreamCheckRequest> streamCheck(StreamObserver<StreamCheckResponse> responses) {
            responses.onNext(StreamCheckResponse.getDefaultInstance());
            return new IgnoredRequests();
          }
        })
        .addService(new OffboardingGrpc.OffboardingImplBase() {
          @Override
          public void offboardSubject(OffboardSubjectRequest request,
              StreamObserver<OffboardSubjectResponse> responses) {
            responses.onNext(OffboardSubjectResponse.getDefaultInstance());
            responses.onCompleted();
          }
        })
        .addService(new WatchGrpc.WatchImplBase() {
          @Override
          public void watch(WatchRequest request, StreamObserver<WatchResponse> responses) {
            ((ServerCallStreamObserver<WatchResponse>) responses).setOnCancelHandler(cancelled::countDown);
            responses.onNext(WatchResponse.getDefaultInstance());
          }
        })
        .build().start();
    client = Portcullis.builder("127.0.0.1:1", "127.0.0.1:" + server.getPort())
        .timeout(Duration.ofMillis(Long.MAX_VALUE)).build();
  }

  @AfterEach
  void stop() {
    client.close();
    server.shutdownNow();
  }

  @Test
  void streamsOfRequestsStartAtNodesThatAnswer() throws StatusException, InterruptedException {
    var checks = AuthorizationGrpc.newBlockingV2Stub(client.channel()).streamCheck();
    assertEquals(StreamCheckResponse.getDefaultInstance(), checks.read());
  }

  @Test
  void cancellingEndsWatchesThatNobodyReads() throws StatusException, InterruptedException {
    var watch = WatchGrpc.newBlockingV2Stub(client.channel()).watch(WatchRequest.getDefaultInstance());
    watch.read();
    watch.cancel("done", null);
    cancelled.await();
  }

  @Test
  void oldNodesRefuseFieldsThatTheyWouldIgnore() {
    var stub = OffboardingGrpc.newBlockingStub(client.channel());
    var request = OffboardSubjectRequest.newBuilder();
    assertEquals(OffboardSubjectResponse.getDefaultInstance(), stub.offboardSubject(request.build()));
    var narrowed = request.setKeepLinks(true).build();
    var refused = assertThrows(StatusRuntimeException.class, () -> stub.offboardSubject(narrowed));
    assertEquals("NODE_TOO_OLD", PortcullisException.from(refused).reason());
  }

  @Test
  void callCredentialsReplaceTheClientsAndNeedTls() {
    var stub = CredentialsGrpc.newBlockingStub(client.channel()).withCallCredentials(new CallCredentials() {
      @Override
      public void applyRequestMetadata(RequestInfo info, Executor executor, MetadataApplier applier) {
        applier.apply(new Metadata());
      }
    });
    var refused = assertThrows(StatusRuntimeException.class, () -> stub.whoAmI(WhoAmIRequest.getDefaultInstance()));
    assertTrue(refused.getMessage().contains("TLS"), refused.getMessage());

    Metadata headers = new Metadata();
    new Settings("", null, () -> "key", true, null).authenticate(headers, stub.getCallOptions());
    assertEquals(null, headers.get(Settings.header("authorization")));
  }

  private static final class IgnoredRequests implements StreamObserver<StreamCheckRequest> {
    @Override
    public void onNext(StreamCheckRequest request) {}

    @Override
    public void onError(Throwable error) {}

    @Override
    public void onCompleted() {}
  }
}
