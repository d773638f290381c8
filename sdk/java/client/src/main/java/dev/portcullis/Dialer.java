package dev.portcullis;

import io.grpc.ChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.channel.ChannelOption;
import java.util.concurrent.TimeUnit;

/** Creates the channel to one node. gRPC connects, reconnects and pings it. */
record Dialer(ChannelCredentials credentials, String serverName) {
  /** A few responses cannot be split into messages of gRPC's default limit. */
  private static final int RESPONSE_BYTES_MAX = 256 << 20;
  private static final int CONNECT_TIMEOUT_MS = 2_000;
  /** The shortest interval that grpc-java allows. */
  private static final int PING_EVERY_S = 10;
  private static final int PING_TIMEOUT_S = 2;

  ManagedChannel dial(Endpoint endpoint, String address) {
    return NettyChannelBuilder.forTarget("dns:///" + address.replace("[", "%5B").replace("]", "%5D"), credentials)
        .overrideAuthority(serverName == null ? endpoint.toString() : serverName)
        .proxyDetector(target -> null)
        // A retry policy from DNS would hide from the client that a write may have been applied.
        .disableServiceConfigLookUp()
        .maxInboundMessageSize(RESPONSE_BYTES_MAX)
        .withOption(ChannelOption.CONNECT_TIMEOUT_MILLIS, CONNECT_TIMEOUT_MS)
        .keepAliveTime(PING_EVERY_S, TimeUnit.SECONDS)
        .keepAliveTimeout(PING_TIMEOUT_S, TimeUnit.SECONDS)
        .keepAliveWithoutCalls(true)
        .build();
  }
}
