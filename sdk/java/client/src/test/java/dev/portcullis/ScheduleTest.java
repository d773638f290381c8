package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class ScheduleTest {
  private final Node cutOff = new Node(null, "cut off", null);
  private final Node electing = new Node(null, "electing", null);
  private final Schedule schedule = new Schedule(List.of(electing, cutOff), 0, TimeUnit.SECONDS.toNanos(5));

  @Test
  void checksReturnToTheNodeThatHeldThem() {
    assertEquals(0, schedule.failed(cutOff, false, true));
    assertEquals(0, schedule.failed(electing, true, true));
    assertEquals(Optional.of(electing), schedule.choose(List.of()));
  }

  @Test
  void otherCallsFirstRetryTheNodeThatFailedQuickly() {
    assertEquals(0, schedule.failed(electing, true, false));
    assertTrue(schedule.failed(cutOff, false, false) > 0);
    assertEquals(Optional.of(cutOff), schedule.choose(List.of()));
  }
}
