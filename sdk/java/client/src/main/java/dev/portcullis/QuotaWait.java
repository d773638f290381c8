package dev.portcullis;

import io.grpc.Context;
import io.grpc.Deadline;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** Lets the calls of one list wait for the tenant's quota. A list that started again would fail at the same call. */
final class QuotaWait {
  static final Duration TOTAL_MAX = Duration.ofSeconds(30);
  private static final long MARGIN_MIN_MS = 10;
  private static final long MARGIN_MAX_MS = 1_000;

  private long leftMs;
  private long marginMs = MARGIN_MIN_MS;

  QuotaWait(Duration total) {
    leftMs = total.toMillis();
  }

  /** Repeats a call after each retry delay, unless waiting cannot help in time. */
  <T> T call(Supplier<T> call) {
    while (true) {
      try {
        return call.get();
      } catch (PortcullisException e) {
        if (e.kind() != PortcullisException.Kind.RESOURCE_EXHAUSTED || e.retryAfter().isEmpty()) {
          throw e;
        }
        // After the delay alone there is quota for one call, which every waiting caller would try to take.
        long pauseMs = e.retryAfter().get().toMillis() + ThreadLocalRandom.current().nextLong(marginMs / 2, marginMs);
        Deadline deadline = Context.current().getDeadline();
        if (pauseMs > leftMs || deadline != null && pauseMs >= deadline.timeRemaining(TimeUnit.MILLISECONDS)) {
          throw e;
        }
        leftMs -= pauseMs;
        marginMs = Math.min(2 * marginMs, MARGIN_MAX_MS);
        try {
          Thread.sleep(pauseMs);
        } catch (InterruptedException interruption) {
          throw Errors.interrupted(interruption);
        }
      }
    }
  }
}
