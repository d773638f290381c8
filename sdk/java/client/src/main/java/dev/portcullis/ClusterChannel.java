package dev.portcullis;

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;

/** The channel under every stub, which adds the client's tenant, credential and failover. */
final class ClusterChannel extends Channel {
  static final Metadata.Key<String> CLUSTER = Settings.header("portcullis-cluster");

  private final Pool pool;
  private final Settings settings;

  ClusterChannel(Pool pool, Settings settings) {
    this.pool = pool;
    this.settings = settings;
  }

  @Override
  public <Q, R> ClientCall<Q, R> newCall(MethodDescriptor<Q, R> method, CallOptions options) {
    if (method.getType().clientSendsOneMessage()) {
      return new FailoverCall<>(pool, settings, method, options);
    }
    return new RequestStream<>(pool, settings, method, options);
  }

  @Override
  public String authority() {
    return pool.endpoints.getFirst().toString();
  }
}
