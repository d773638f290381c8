package dev.portcullis;

import dev.portcullis.v1.CreateAccessRequestRequest;
import java.time.Duration;

/** Asks for the role of an entitlement. */
public final class NewAccessRequest {
  final CreateAccessRequestRequest request;

  private NewAccessRequest(CreateAccessRequestRequest.Builder request) {
    this.request = request.build();
  }

  /** Returns a request with the entitlement's own scope and duration. */
  public static NewAccessRequest of(String entitlement) {
    return new NewAccessRequest(
        CreateAccessRequestRequest.newBuilder().setEntitlement(Require.text("entitlement", entitlement)));
  }

  /** Asks for the role on this object. */
  public NewAccessRequest withScope(Ref scope) {
    return new NewAccessRequest(request.toBuilder().setScope(scope.toString()));
  }

  /** Asks for the role for this long. */
  public NewAccessRequest withDuration(Duration duration) {
    return new NewAccessRequest(request.toBuilder().setDuration(Encoding.duration(duration)));
  }

  /** Names the ticket that justifies the request. */
  public NewAccessRequest withTicket(String ticket) {
    return new NewAccessRequest(request.toBuilder().setTicket(Require.text("ticket", ticket)));
  }
}
