package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.portcullis.v1.AuthorizationGrpc;
import dev.portcullis.v1.BatchCheckRequest;
import dev.portcullis.v1.BatchCheckResponse;
import dev.portcullis.v1.BatchCheckResult;
import dev.portcullis.v1.Decision;
import dev.portcullis.v1.GrantsGrpc;
import dev.portcullis.v1.RevokeGrantsRequest;
import dev.portcullis.v1.RevokeGrantsResponse;
import io.grpc.Metadata;
import io.grpc.Server;
import io.grpc.ServerCall;
import io.grpc.ServerCallHandler;
import io.grpc.ServerInterceptor;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests what reaches the nodes, with servers that record the headers of calls and allow every check. */
@Timeout(120)
class ChannelTest {
  private static final Ref ALICE = Ref.object("user", "alice");

  @Test
  void allEndpointsAreUsed() throws IOException {
    try (Recorder a = new Recorder(0);
        Recorder b = new Recorder(0);
        Recorder c = new Recorder(0);
        Portcullis client = builder(a.endpoint, b.endpoint, c.endpoint).build()) {
      // Unlike a check, a write is never hedged.
      IntStream.range(0, 6).forEach(i -> client.revoke("grant"));
      assertEquals(List.of(2, 2, 2), Stream.of(a, b, c).map(node -> node.calls.size()).toList());
    }
  }

  @Test
  void pagesAreMarkedAndInterceptorsAddHeaders() throws IOException {
    Metadata trace = new Metadata();
    trace.put(Settings.header("traceparent"), "span");
    try (Recorder node = new Recorder(0);
        Portcullis client =
            builder(node.endpoint).interceptor(MetadataUtils.newAttachHeadersInterceptor(trace)).build()) {
      client.permittedPage(RowPageRequest.<String>builder(ALICE, "view", "document")
          .fetch(query -> List.of("a")).idOf(row -> row).size(1).build());
      client.forTenant("other").checkBatch(List.of(Check.of(ALICE, "view", ALICE)));
      assertEquals(Arrays.asList("filter", null), node.values("portcullis-purpose"));
      assertEquals(List.of("span", "span"), node.values("traceparent"));
    }
  }

  @Test
  void anUnreachableNodeIsLoggedOnce() throws IOException, InterruptedException {
    BlockingQueue<LogRecord> records = new LinkedBlockingQueue<>();
    Logger log = Logger.getLogger("dev.portcullis");
    try (Recorder up = new Recorder(0)) {
      Recorder down = new Recorder(0);
      down.close();
      log.setFilter(record -> {
        if (down.endpoint.equals(record.getParameters()[0])) {
          records.add(record);
        }
        return false;
      });
      try (Portcullis client = builder(down.endpoint, up.endpoint).build()) {
        LogRecord warning = records.take();
        assertEquals(Level.WARNING, warning.getLevel());
        assertTrue(warning.getParameters()[1].toString().contains("ConnectException"));
        IntStream.range(0, 6).forEach(i -> client.revoke("grant"));
        try (Recorder back = new Recorder(Endpoint.parse(down.endpoint).port())) {
          assertEquals(Level.INFO, records.take().getLevel());
          IntStream.range(0, 2).forEach(i -> client.revoke("grant"));
          assertEquals(1, back.calls.size());
        }
      }
    } finally {
      log.setFilter(null);
    }
  }

  private static ClientBuilder builder(String... endpoints) {
    return Portcullis.builder(endpoints).timeout(Duration.ofMinutes(1)).maxDecisionAge(Duration.ofMinutes(1));
  }

  private static final class Recorder implements AutoCloseable, ServerInterceptor {
    final List<Metadata> calls = new CopyOnWriteArrayList<>();
    final String endpoint;
    private final Server server;

    Recorder(int port) throws IOException {
      server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", port)).intercept(this)
          .addService(new GrantsGrpc.GrantsImplBase() {
            @Override
            public void revokeGrants(RevokeGrantsRequest request, StreamObserver<RevokeGrantsResponse> responses) {
              responses.onNext(RevokeGrantsResponse.getDefaultInstance());
              responses.onCompleted();
            }
          })
          .addService(new AuthorizationGrpc.AuthorizationImplBase() {
            @Override
            public void batchCheck(BatchCheckRequest request, StreamObserver<BatchCheckResponse> responses) {
              responses.onNext(BatchCheckResponse.newBuilder()
                  .addResults(BatchCheckResult.newBuilder().setDecision(Decision.DECISION_ALLOW)).build());
              responses.onCompleted();
            }
          })
          .build().start();
      endpoint = "127.0.0.1:" + server.getPort();
    }

    List<String> values(String header) {
      return calls.stream().map(headers -> headers.get(Settings.header(header))).toList();
    }

    @Override
    public <Q, R> ServerCall.Listener<Q> interceptCall(
        ServerCall<Q, R> call, Metadata headers, ServerCallHandler<Q, R> next) {
      calls.add(headers);
      return next.startCall(call, headers);
    }

    @Override
    public void close() {
      try {
        server.shutdownNow().awaitTermination();
      } catch (InterruptedException e) {
        throw Errors.interrupted(e);
      }
    }
  }
}
