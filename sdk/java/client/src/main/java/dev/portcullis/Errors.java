package dev.portcullis;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Creates errors, and decides what they mean for another attempt. */
final class Errors {
  static final String OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN";
  static final String CLUSTER_MISMATCH = "CLUSTER_MISMATCH";
  static final String NODE_TOO_OLD = "NODE_TOO_OLD";
  private static final String SHARD_UNCONFIRMED = "SHARD_UNCONFIRMED";
  private static final Set<String> UNCERTAIN_REASONS =
      Set.of("", OUTCOME_UNKNOWN, SHARD_UNCONFIRMED, "DEADLINE_EXCEEDED", "UNEXPECTED_OUTCOME");
  /** Only their text distinguishes the statuses that grpc-java makes up for a stream that ended without one. */
  private static final Pattern BROKEN_STREAM =
      Pattern.compile("RST_STREAM|GOAWAY|end-of-stream mid-frame|unexpected EOS|http2 exception");

  /** Marks an error as that of a late decision. */
  static final class TooOld extends Exception {
    private static final long serialVersionUID = 1L;
  }

  private Errors() {}

  static <T> T translate(Supplier<T> call) {
    try {
      return call.get();
    } catch (StatusRuntimeException e) {
      throw PortcullisException.from(e);
    }
  }

  static PortcullisException of(Status status, Metadata trailers) {
    if (status.getCause() instanceof PortcullisException converted) {
      return converted;
    }
    ErrorInfo info = ErrorInfo.getDefaultInstance();
    Duration retryAfter = null;
    try {
      for (Any detail : StatusProto.fromStatusAndTrailers(status, trailers).getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          info = detail.unpack(ErrorInfo.class);
        } else if (detail.is(RetryInfo.class)) {
          var delay = detail.unpack(RetryInfo.class).getRetryDelay();
          retryAfter = Duration.ofSeconds(delay.getSeconds(), delay.getNanos());
        }
      }
    } catch (InvalidProtocolBufferException | IllegalArgumentException e) {
      return of(status.withCause(e), "", status.getCode() + " with malformed details: " + status.getDescription());
    }
    return info.getReason().isEmpty() ? withoutReason(status) : new PortcullisException(status, info, retryAfter);
  }

  static PortcullisException of(Status status, String reason, String message) {
    ErrorInfo info = ErrorInfo.newBuilder().setReason(reason).build();
    return new PortcullisException(status.withDescription(message), info, null);
  }

  /** Returns why a connection failed. Netty reports a TLS alert, which begins with these bytes, as a bad frame. */
  static String causeOf(PortcullisException error) {
    boolean wantsTls = error.getMessage().matches("(?s).*was not SETTINGS.*: 1503.*");
    return wantsTls ? "the node speaks TLS only: set caFile, or PORTCULLIS_CA_FILE in tests" : error.getMessage();
  }

  /** Supplies the code that the error of a batch's item lacks. */
  static PortcullisException ofItem(String reason, String message) {
    Status status = switch (reason) {
      case "INVALID_FIELD", "CAVEAT_EVALUATION_FAILED" -> Status.INVALID_ARGUMENT;
      case "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED" -> Status.RESOURCE_EXHAUSTED;
      case "ANSWER_CHANGING" -> Status.UNAVAILABLE;
      default -> Status.FAILED_PRECONDITION;
    };
    return of(status, reason, message);
  }

  /** Returns the status with which an error passes through interceptors and stubs. */
  static Status statusOf(PortcullisException error) {
    return error.code().toStatus().withDescription(error.getMessage()).withCause(error);
  }

  static PortcullisException headersTooLarge() {
    return of(Status.RESOURCE_EXHAUSTED, "HEADERS_TOO_LARGE", "the request's headers, including the token, are too "
        + "large: a node accepts 16 KiB, and a proxy may accept less; use a smaller token, such as with fewer groups");
  }

  static PortcullisException malformed(String problem) {
    return of(Status.INTERNAL, "", "the response " + problem);
  }

  static PortcullisException listLimit(String message) {
    return of(Status.RESOURCE_EXHAUSTED, "LIST_LIMIT_EXCEEDED", message);
  }

  static PortcullisException interrupted(InterruptedException cause) {
    Thread.currentThread().interrupt();
    return of(Status.CANCELLED.withCause(cause), "", "the thread was interrupted");
  }

  static PortcullisException tooOld(Duration age, Duration max) {
    return of(Status.DEADLINE_EXCEEDED.withCause(new TooOld()), "", "the decision is " + age.toMillis()
        + " ms old and the maximum age is " + max.toMillis() + " ms: retry the request");
  }

  /** Returns whether another attempt, possibly on another node, may succeed. */
  static boolean isRetryable(PortcullisException error) {
    return error.kind() == PortcullisException.Kind.UNAVAILABLE || error.code() == Status.Code.UNKNOWN
        || error.reason().equals(CLUSTER_MISMATCH);
  }

  /** Returns whether a stream may continue later or on another node. */
  static boolean isResumable(PortcullisException error) {
    return isRetryable(error) || error.code() == Status.Code.INTERNAL && error.reason().isEmpty()
        || error.reason().equals("TOO_MANY_WATCHERS") || error.reason().equals("WATCHER_TOO_SLOW");
  }

  /** Returns whether a write that was sent, and failed with this error, may have been applied. */
  static boolean isUncertain(PortcullisException error) {
    return (error.kind() == PortcullisException.Kind.UNAVAILABLE || error.kind() == PortcullisException.Kind.INTERNAL)
        && UNCERTAIN_REASONS.contains(error.reason());
  }

  /** Returns the error of a write of which some attempt may have been applied. */
  static PortcullisException afterUncertainAttempt(PortcullisException last) {
    // A refusal by the state machine is the outcome stored under the idempotency key. Quotas, load, permissions and
    // the node's version are checked before that.
    boolean stands = switch (last.kind()) {
      case REFUSED -> last.code() != Status.Code.PERMISSION_DENIED && last.code() != Status.Code.UNAUTHENTICATED
          && !last.reason().equals(NODE_TOO_OLD);
      case RESOURCE_EXHAUSTED, UNAVAILABLE -> last.isOutcomeUnknown() || last.reason().equals(SHARD_UNCONFIRMED);
      case INTERNAL -> !last.reason().isEmpty();
      case INVALID, NOT_FOUND, ALREADY_EXISTS -> true;
    };
    return stands ? last : of(Status.UNAVAILABLE.withCause(last), OUTCOME_UNKNOWN,
        "the outcome is unknown: an attempt may have been applied, so read the state or, if the write takes an "
            + "idempotency key, retry with the same one; the last attempt ended with: " + last.getMessage());
  }

  private static PortcullisException withoutReason(Status status) {
    String message = Objects.toString(status.getDescription(), "the endpoint answered with " + status.getCode());
    Throwable root = status.getCause();
    while (root != null && root.getCause() != null) {
      root = root.getCause();
    }
    if (root != null) {
      message = message.lines().findFirst().orElse("") + ": " + root;
    }
    if (message.contains("HTTP status code 431") || message.contains("Header size exceeded")) {
      return headersTooLarge();
    }
    if (message.contains("HTTP status code 413")) {
      return of(Status.RESOURCE_EXHAUSTED, "MESSAGE_TOO_LARGE", "the request exceeds a proxy's limit on request size, "
          + "such as nginx's `client_max_body_size`, which is 1 MiB by default: raise that limit, or split the call");
    }
    boolean isBroken = BROKEN_STREAM.matcher(message).find();
    return of(isBroken ? Status.UNAVAILABLE.withCause(status.getCause()) : status, "", message);
  }
}
