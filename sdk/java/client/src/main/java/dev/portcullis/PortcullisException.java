package dev.portcullis;

import com.google.rpc.ErrorInfo;
import io.grpc.Status;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/**
 * A failed call. Branch on {@link #kind} or {@link #reason}, not on the message.
 *
 * <p>An argument that the client itself rejects gives an {@link IllegalArgumentException} instead.
 */
public final class PortcullisException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  private final Status.Code code;
  private final String reason;
  private final HashMap<String, String> metadata;
  private final Duration retryAfter;

  /** The category of an error. */
  public enum Kind {
    /** The request must be corrected. */
    INVALID,
    /** A referenced item does not exist. */
    NOT_FOUND,
    /** The item already exists. */
    ALREADY_EXISTS,
    /** The state does not allow the request, or the caller is not authenticated or authorized. */
    REFUSED,
    /** A limit or a quota was exceeded. */
    RESOURCE_EXHAUSTED,
    /** No node responded in time, or the call was cancelled. The client has already retried. */
    UNAVAILABLE,
    /** A node failed unexpectedly. */
    INTERNAL
  }

  PortcullisException(Status status, ErrorInfo info, Duration retryAfter) {
    super(status.getDescription(), status.getCause());
    code = status.getCode();
    reason = info.getReason();
    metadata = new HashMap<>(info.getMetadataMap());
    this.retryAfter = retryAfter;
  }

  /** Converts the error of a generated stub, such as a {@link io.grpc.StatusRuntimeException}. */
  public static PortcullisException from(Throwable error) {
    if (error instanceof PortcullisException converted) {
      return converted;
    }
    return Errors.of(Status.fromThrowable(error), Status.trailersFromThrowable(error));
  }

  /** Returns the category, which follows from the {@link #code}. */
  public Kind kind() {
    return switch (code) {
      case INVALID_ARGUMENT, OUT_OF_RANGE, UNIMPLEMENTED -> Kind.INVALID;
      case NOT_FOUND -> Kind.NOT_FOUND;
      case ALREADY_EXISTS -> Kind.ALREADY_EXISTS;
      case FAILED_PRECONDITION, PERMISSION_DENIED, UNAUTHENTICATED, ABORTED -> Kind.REFUSED;
      case RESOURCE_EXHAUSTED -> Kind.RESOURCE_EXHAUSTED;
      case UNAVAILABLE, DEADLINE_EXCEEDED, CANCELLED -> Kind.UNAVAILABLE;
      case OK, UNKNOWN, INTERNAL, DATA_LOSS -> Kind.INTERNAL;
    };
  }

  /** Returns the gRPC status code. */
  public Status.Code code() {
    return code;
  }

  /** Returns the documented reason, such as {@code ROLE_NOT_FOUND}, or an empty string if there is none. */
  public String reason() {
    return reason;
  }

  /** Returns the metadata of the {@code google.rpc.ErrorInfo}. */
  public Map<String, String> metadata() {
    return Collections.unmodifiableMap(metadata);
  }

  /** Returns the delay after which a retry may succeed, if the node gave one. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }

  /** Returns whether a write may have been applied. Read the state, or repeat it with the same idempotency key. */
  public boolean isOutcomeUnknown() {
    return reason.equals(Errors.OUTCOME_UNKNOWN);
  }

  /** Returns whether a decision was discarded for exceeding {@link ClientBuilder#maxDecisionAge}. */
  public boolean isTooOld() {
    return getCause() instanceof Errors.TooOld;
  }
}
