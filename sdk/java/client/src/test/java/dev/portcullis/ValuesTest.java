package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class ValuesTest {
  private static final Ref ALICE = Ref.object("user", "alice");

  @Test
  void anyIdSurvivesEscaping() {
    for (String id : List.of("*", "eng#member", "a+b c", "%41", "Zoë🔑", "~" + "ab".repeat(20))) {
      assertEquals(id, Ref.object("user", id).id());
    }
    String loneSurrogate = "🔑".substring(0, 1);
    assertThrows(IllegalArgumentException.class, () -> Ref.object("user", loneSurrogate));
  }

  @Test
  void relationshipsHaveParts() {
    Ref resource = Ref.object("document", "a@b");
    Ref subject = Ref.userset("group", "c@d", "member");
    Relationship whole = Relationship.of(resource, "viewer", subject)
        .withCaveat("is_level", Map.of("level", 3)).withExpiration(Instant.EPOCH);
    assertEquals("document:a@b#viewer@group:c@d#member[is_level:{\"level\":3}][expiration:1970-01-01T00:00:00Z]",
        whole.toString());
    assertEquals(List.of(resource, "viewer", subject), List.of(whole.resource(), whole.relation(), whole.subject()));
  }

  @Test
  void emptyAndMalformedValuesAreRefused() {
    List<Runnable> mistakes = List.of(
        () -> Ref.object("user", null),
        () -> Portcullis.builder("node:1").tenant(""),
        () -> Portcullis.builder("node:1").apiKey("key\n"),
        () -> Portcullis.builder("https://node:1"),
        () -> PageRequest.ofSize(1).after(""),
        () -> Filter.byResource(Ref.wildcard("document")),
        () -> NewGrant.of(ALICE, "viewer", ALICE).withDuration(Duration.ZERO),
        () -> Check.of(ALICE, "view", ALICE).withContext(Map.of("level", Double.NaN)),
        () -> WriteOption.onlyIf(Check.of(ALICE, "view@user:bob", ALICE)));
    mistakes.forEach(mistake -> assertThrows(IllegalArgumentException.class, mistake::run));
  }

  @Test
  void ageIncludesSuspensionAndIgnoresClocksSetBack() {
    ClockReading sent = new ClockReading(0, Instant.EPOCH);
    assertEquals(Duration.ofSeconds(60), sent.ageAt(new ClockReading(1, Instant.EPOCH.plusSeconds(60))));
    assertEquals(Duration.ofNanos(7), sent.ageAt(new ClockReading(7, Instant.EPOCH.minusSeconds(60))));
  }

  @Test
  void eachAddressIsOneNodeUnlessTheHostIsDualStack() throws UnknownHostException {
    Endpoint name = Endpoint.parse("nodes:1");
    InetAddress first = InetAddress.getByName("127.0.0.1");
    assertEquals(List.of("nodes:1"), name.nodesAmong(List.of(first, InetAddress.getByName("::1"))));
    assertEquals(List.of("127.0.0.1:1", "127.0.0.2:1"),
        name.nodesAmong(List.of(InetAddress.getByName("127.0.0.2"), first)));
  }
}
