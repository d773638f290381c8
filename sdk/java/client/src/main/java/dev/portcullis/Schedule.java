package dev.portcullis;

import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/**
 * Decides when and where the attempts of one call go. Times are those of {@link System#nanoTime}.
 *
 * <p>After a failure, the next attempt goes at once to a node that the call has not tried. Backoff begins only when it
 * has tried all, and follows only quick failures.
 */
final class Schedule {
  private static final long PAUSE_MIN_NANOS = TimeUnit.MILLISECONDS.toNanos(10);
  private static final long PAUSE_MAX_NANOS = TimeUnit.MILLISECONDS.toNanos(500);
  /** An attempt needs the timeout divided by this. A shorter one would time out and hide the previous error. */
  private static final int LAST_ATTEMPT_SHARE = 25;
  /**
   * An attempt that used up its time counts as this many, so that nodes that fail quickly are retried first. A hedged
   * call counts it as one: a hung node cannot hold it up, and a slow one may be about to elect a leader.
   */
  private static final int TIMEOUT_WEIGHT = 4;

  private final List<Node> order;
  private final Map<Node, Integer> failures = new HashMap<>();
  private final long began;
  private final long timeoutNanos;
  private long allowedNanos;
  private long pauseNanos = PAUSE_MIN_NANOS;

  Schedule(List<Node> order, long now, long timeoutNanos) {
    this.order = order;
    began = now;
    this.timeoutNanos = timeoutNanos;
    allowedNanos = timeoutNanos;
  }

  /** Returns the first of the idle nodes that failed least in this call. */
  Optional<Node> choose(List<Node> busy) {
    return order.stream().filter(node -> !busy.contains(node))
        .min(Comparator.comparingInt(node -> failures.getOrDefault(node, 0)));
  }

  /** An attempt gets half of the remaining time, so that a hung node leaves time for another. */
  long shareNanos(long now) {
    return Math.min(allowedNanos - (now - began), timeoutNanos) / (order.size() > 1 ? 2 : 1);
  }

  /** Records a failure, and returns the pause before the next attempt. */
  long failed(Node node, boolean wasSlow, boolean isHedged) {
    failures.merge(node, wasSlow && !isHedged ? TIMEOUT_WEIGHT : 1, Integer::sum);
    if (wasSlow || failures.size() < order.size()) {
      return 0;
    }
    long pause = ThreadLocalRandom.current().nextLong(pauseNanos / 2, pauseNanos);
    pauseNanos = Math.min(2 * pauseNanos, PAUSE_MAX_NANOS);
    return pause;
  }

  /** Allows more attempts, but no longer ones. */
  void extendTo(long totalNanos) {
    allowedNanos = Math.max(allowedNanos, totalNanos);
  }

  boolean hasFailures() {
    return !failures.isEmpty();
  }

  boolean isTooLate(long at) {
    return at - began + timeoutNanos / LAST_ATTEMPT_SHARE >= allowedNanos;
  }

  long allowedMs() {
    return TimeUnit.NANOSECONDS.toMillis(allowedNanos);
  }
}
