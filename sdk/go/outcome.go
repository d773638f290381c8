package portcullis

// Once any attempt of a write may have been applied, a later attempt that changed nothing does not make the write a failure.

import "google.golang.org/grpc/codes"

// changedNothing reports whether a failed attempt was never sent, or was rejected by a node.
func changedNothing(r reply) bool {
	if category := r.err.category(); r.peer.Addr == nil || category != ErrUnavailable && category != ErrInternal {
		return true
	}
	switch r.err.Reason {
	case "", reasonOutcomeUnknown, reasonShardUnconfirmed, "DEADLINE_EXCEEDED", "UNEXPECTED_OUTCOME":
		return false
	default:
		return true
	}
}

// afterUncertainAttempt returns the error of a write of which some attempt may have been applied.
func afterUncertainAttempt(last *Error) *Error {
	// A refusal by the state machine is the outcome stored under the idempotency key. Quotas, load, permissions and
	// the node's version are checked before that.
	stands := true
	switch last.category() {
	case ErrRefused:
		stands = last.Reason != "PERMISSION_DENIED" && last.Reason != "UNAUTHENTICATED" && last.Reason != reasonNodeTooOld
	case ErrResourceExhausted, ErrUnavailable:
		stands = last.Reason == reasonOutcomeUnknown || last.Reason == reasonShardUnconfirmed
	}
	if stands {
		return last
	}
	return &Error{
		Code:   codes.Unavailable,
		Reason: reasonOutcomeUnknown,
		Message: "the outcome is unknown: an attempt may have been applied, so read the state or, if the write " +
			"takes an idempotency key, retry with the same one; the last attempt ended with: " + last.Message,
		RetryAfter: last.RetryAfter,
		cause:      last.cause,
	}
}
