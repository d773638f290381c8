package dev.portcullis;

import dev.portcullis.v1.ApproveAccessRequestRequest;
import java.time.Duration;

/** Approves an access request as its reviewer saw it. */
public final class Approval {
  final ApproveAccessRequestRequest request;

  private Approval(ApproveAccessRequestRequest.Builder request) {
    this.request = request.build();
  }

  /** Takes the digest of the status that the reviewer saw. If the role has changed since, the approval fails. */
  public static Approval of(String requestId, String permissionsDigest) {
    return new Approval(ApproveAccessRequestRequest.newBuilder().setId(Require.text("request ID", requestId))
        .setPermissionsDigest(Require.text("permissions digest", permissionsDigest)));
  }

  /** Shortens the grant. */
  public Approval withDuration(Duration duration) {
    return new Approval(request.toBuilder().setDuration(Encoding.duration(duration)));
  }
}
