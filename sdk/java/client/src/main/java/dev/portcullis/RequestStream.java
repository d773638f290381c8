package dev.portcullis;

import com.google.protobuf.Message;
import dev.portcullis.v1.CredentialsGrpc;
import dev.portcullis.v1.WhoAmIRequest;
import io.grpc.CallOptions;
import io.grpc.ClientInterceptors;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import java.util.concurrent.TimeUnit;

/** An import or a stream of checks. It goes to one node that answers, and is not repeated. */
final class RequestStream<Q, R> extends ClientInterceptors.CheckedForwardingClientCall<Q, R> {
  /** Without a deadline, a node would allow only 5 s. */
  private static final int IMPORT_TIMEOUT_DAYS = 7;

  private final Pool pool;
  private final Settings settings;
  private final MethodDescriptor<Q, R> method;
  private final CallOptions options;
  private boolean needsTenant = true;

  RequestStream(Pool pool, Settings settings, MethodDescriptor<Q, R> method, CallOptions options) {
    super(choose(pool, settings, options).channel.newCall(method, withDeadline(method, options)));
    this.pool = pool;
    this.settings = settings;
    this.method = method;
    this.options = options;
  }

  @Override
  protected void checkedStart(Listener<R> listener, Metadata headers) {
    try {
      settings.authenticate(headers, options);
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

  private static CallOptions withDeadline(MethodDescriptor<?, ?> method, CallOptions options) {
    boolean needsDeadline = options.getDeadline() == null && !Policy.isEndless(method);
    return needsDeadline ? options.withDeadlineAfter(IMPORT_TIMEOUT_DAYS, TimeUnit.DAYS) : options;
  }

  /** A stream cannot be repeated, so a call that can finds the node. This blocks for at most the client's timeout. */
  private static Node choose(Pool pool, Settings settings, CallOptions options) {
    if (pool.size() == 1) {
      return pool.order().getFirst();
    }
    var probe = new FailoverCall<>(pool, settings, CredentialsGrpc.getWhoAmIMethod(),
        CallOptions.DEFAULT.withCallCredentials(options.getCredentials()));
    try {
      ClientCalls.blockingUnaryCall(probe, WhoAmIRequest.getDefaultInstance());
    } catch (StatusRuntimeException expected) {
      // The stream reports its own error.
    }
    return probe.responder().orElseGet(() -> pool.order().getFirst());
  }
}
