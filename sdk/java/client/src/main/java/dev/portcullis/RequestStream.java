package dev.portcullis;

import com.google.protobuf.Message;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptors;
import io.grpc.ConnectivityState;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** An import or a stream of checks. It goes to one connected node, and is not repeated. */
final class RequestStream<Q, R> extends ClientInterceptors.CheckedForwardingClientCall<Q, R> {
  /** Without a deadline, a node would allow only 5 s. */
  private static final int IMPORT_TIMEOUT_DAYS = 7;

  private final Pool pool;
  private final Settings settings;
  private final MethodDescriptor<Q, R> method;
  private boolean needsTenant = true;

  RequestStream(Pool pool, Settings settings, MethodDescriptor<Q, R> method, CallOptions options) {
    super(open(pool, method, options));
    this.pool = pool;
    this.settings = settings;
    this.method = method;
  }

  @Override
  protected void checkedStart(Listener<R> listener, Metadata headers) {
    try {
      settings.authenticate(headers);
    } catch (PortcullisException e) {
      throw Errors.statusOf(e).asRuntimeException();
    }
    if (pool.size() > 1) {
      headers.put(ClusterChannel.CLUSTER, pool.expectedCluster());
    }
    delegate().start(listener, headers);
  }

  @Override
  @SuppressWarnings("unchecked") // A message's builder builds the same type.
  public void sendMessage(Q request) {
    super.sendMessage(needsTenant ? (Q) settings.withTenant(method, (Message) request) : request);
    // The first message of an import names the tenant of all.
    needsTenant = Policy.isEndless(method);
  }

  private static <Q, R> ClientCall<Q, R> open(Pool pool, MethodDescriptor<Q, R> method, CallOptions options) {
    List<Node> order = pool.order();
    Node node = order.stream().filter(each -> each.channel.getState(false) == ConnectivityState.READY)
        .findFirst().orElse(order.get(0));
    boolean needsDeadline = options.getDeadline() == null && !Policy.isEndless(method);
    return node.channel.newCall(
        method, needsDeadline ? options.withDeadlineAfter(IMPORT_TIMEOUT_DAYS, TimeUnit.DAYS) : options);
  }
}
