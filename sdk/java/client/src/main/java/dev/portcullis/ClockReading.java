package dev.portcullis;

import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;

/**
 * Measures the age of a decision. {@link System#nanoTime} can stop while the machine is suspended, and the wall clock
 * can be set back, so the larger of their results counts.
 */
record ClockReading(long monotonicNanos, Instant wall) {
  static ClockReading now() {
    return new ClockReading(System.nanoTime(), Instant.now());
  }

  Duration ageAt(ClockReading now) {
    Duration monotonic = Duration.ofNanos(now.monotonicNanos - monotonicNanos);
    return Collections.max(List.of(monotonic, Duration.between(wall, now.wall)));
  }
}
