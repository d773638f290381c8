package dev.portcullis;

import dev.portcullis.v1.CreateGrantRequest;
import java.time.Duration;
import java.time.Instant;

/** Gives a subject a role on a scope and its descendants. Without a duration or an end, it is permanent. */
public final class NewGrant {
  final CreateGrantRequest request;

  private NewGrant(CreateGrantRequest.Builder request) {
    this.request = request.build();
  }

  /** Returns a permanent grant that starts now. */
  public static NewGrant of(Ref subject, String role, Ref scope) {
    return new NewGrant(CreateGrantRequest.newBuilder()
        .setSubject(subject.toString()).setRole(Require.text("role", role)).setScope(scope.toString()));
  }

  /** Sets the ID, which is otherwise generated. */
  public NewGrant withId(String id) {
    return new NewGrant(request.toBuilder().setId(Require.text("grant ID", id)));
  }

  /** Schedules the grant. */
  public NewGrant withStart(Instant start) {
    return new NewGrant(request.toBuilder().setStart(Encoding.timestamp(start)));
  }

  /** Ends the grant this long after its start, in place of any end. */
  public NewGrant withDuration(Duration duration) {
    return new NewGrant(request.toBuilder().setDuration(Encoding.duration(duration)));
  }

  /** Ends the grant at this time, in place of any duration. */
  public NewGrant withEnd(Instant end) {
    return new NewGrant(request.toBuilder().setEnd(Encoding.timestamp(end)));
  }

  /** Names a session, whose grants can be revoked together. */
  public NewGrant withSession(String session) {
    return new NewGrant(request.toBuilder().setSession(Require.text("session", session)));
  }

  /** Adds a tag, by which grants can be listed and revoked. */
  public NewGrant withTag(String tag) {
    return new NewGrant(request.toBuilder().addTags(Require.text("tag", tag)));
  }
}
