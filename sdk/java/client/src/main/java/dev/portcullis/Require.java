package dev.portcullis;

import java.time.Duration;

/** Checks of arguments. */
final class Require {
  private Require() {}

  static String text(String name, String value) {
    that(value != null && !value.isEmpty(), "the " + name + " is empty: give a value");
    return value;
  }

  static Duration positive(String name, Duration value) {
    that(value != null && value.compareTo(Duration.ZERO) > 0, "the " + name + " must be positive");
    return value;
  }

  /** The message omits the value, which may be a secret. */
  static String headerValue(String name, String value) {
    that(text(name, value).chars().allMatch(c -> c > ' ' && c <= '~'),
        "the " + name + " has characters that are not valid in one, such as a trailing newline");
    return value;
  }

  static void that(boolean holds, String problem) {
    if (!holds) {
      throw new IllegalArgumentException(problem);
    }
  }
}
