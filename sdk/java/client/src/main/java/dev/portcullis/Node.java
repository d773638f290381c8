package dev.portcullis;

import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import java.util.concurrent.TimeUnit;

/** One node's channel and recent failures. */
final class Node {
  private static final long AVOID_MIN_NANOS = TimeUnit.SECONDS.toNanos(2);
  private static final long AVOID_MAX_NANOS = TimeUnit.SECONDS.toNanos(30);
  private static final long HEDGE_DELAY_MIN_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

  final Endpoint endpoint;
  final String address;
  final ManagedChannel channel;
  /** The cluster that the node last said it belongs to. */
  volatile String cluster;
  /** Whether the log says that the node cannot be reached. */
  volatile boolean isReported;

  private long decisionLatencyNanos;
  /** Is set from a failure to the next response. */
  private long avoidNanos;
  private long avoidedUntil;

  Node(Endpoint endpoint, String address, ManagedChannel channel) {
    this.endpoint = endpoint;
    this.address = address;
    this.channel = channel;
  }

  synchronized boolean isAvoided() {
    return avoidNanos > 0 && System.nanoTime() - avoidedUntil < 0
        || channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE;
  }

  synchronized long hedgeDelayNanos() {
    return Math.max(2 * decisionLatencyNanos, HEDGE_DELAY_MIN_NANOS);
  }

  /** If this is the trial of a node that had failed, other calls keep away meanwhile. */
  synchronized void attempted() {
    if (avoidNanos > 0 && System.nanoTime() - avoidedUntil >= 0) {
      avoidNanos = Math.min(2 * avoidNanos, AVOID_MAX_NANOS);
      avoidedUntil = System.nanoTime() + avoidNanos;
    }
  }

  synchronized void responded() {
    avoidNanos = 0;
  }

  synchronized void decided(long tookNanos) {
    decisionLatencyNanos = decisionLatencyNanos == 0 ? tookNanos : (7 * decisionLatencyNanos + tookNanos) / 8;
  }

  synchronized void failed() {
    avoidNanos = Math.max(avoidNanos, AVOID_MIN_NANOS);
    avoidedUntil = System.nanoTime() + avoidNanos;
  }
}
