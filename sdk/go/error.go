package portcullis

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// The categories of errors. Every [Error] matches exactly one of them with [errors.Is].
var (
	// ErrInvalid means that the request or an option must be corrected.
	ErrInvalid = errors.New("invalid request")
	// ErrNotFound means that a referenced item does not exist.
	ErrNotFound = errors.New("not found")
	// ErrAlreadyExists means that the item already exists.
	ErrAlreadyExists = errors.New("already exists")
	// ErrRefused means that the state does not allow the request, or that the caller is not authenticated or authorized.
	ErrRefused = errors.New("refused")
	// ErrResourceExhausted means that a limit or a quota was exceeded.
	ErrResourceExhausted = errors.New("resource exhausted")
	// ErrUnavailable means that no node responded in time, or that the context ended. The client has already retried.
	ErrUnavailable = errors.New("unavailable")
	// ErrInternal means that a node failed unexpectedly.
	ErrInternal = errors.New("internal error")
)

// Special cases of [ErrUnavailable].
var (
	// ErrOutcomeUnknown means that a write may have been applied. Read the state, or repeat the write with the same
	// [IdempotencyKey].
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
	// ErrTooOld means that a decision arrived after [Options.MaxDecisionAge], and was discarded.
	ErrTooOld = errors.New("the decision is too old")
	// ErrClosed means that [Client.Close] was called.
	ErrClosed = errors.New("the client is closed")
)

const (
	reasonOutcomeUnknown   = "OUTCOME_UNKNOWN"
	reasonShardUnconfirmed = "SHARD_UNCONFIRMED"
	reasonClusterMismatch  = "CLUSTER_MISMATCH"
	reasonNodeTooOld       = "NODE_TOO_OLD"
)

const (
	headersBytesMax = 16 << 10
	// HTTP/2 counts headerOverheadBytes for each header, besides its name and value.
	headerOverheadBytes = 32
	// grpc-go gives the status of a response that is not gRPC, and its own refusal of a server's limit, only as text.
	httpStatusPrefix  = "unexpected HTTP status code received from server: "
	headerLimitPrefix = "header list size to send violates the maximum size"
)

// Error is the type of every error that this package returns.
type Error struct {
	// Code is the gRPC status code.
	Code codes.Code
	// Reason is the documented reason, such as `ROLE_NOT_FOUND`. It is empty if no node gave one.
	Reason string
	// Message is for people.
	Message string
	// Metadata is that of the `google.rpc.ErrorInfo`.
	Metadata map[string]string
	// RetryAfter is the delay after which a retry may succeed, if the node gave one.
	RetryAfter time.Duration

	status *status.Status
	cause  error
}

// Reason returns the reason of the [Error] in err's chain, or an empty string.
func Reason(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	return ""
}

func (e *Error) Error() string {
	return "portcullis: " + e.Message
}

// Is matches the error's category.
func (e *Error) Is(target error) bool {
	return target == e.category() || target == ErrOutcomeUnknown && e.Reason == reasonOutcomeUnknown
}

// Unwrap returns the cause within this process, such as [context.Canceled], if there is one.
func (e *Error) Unwrap() error {
	return e.cause
}

// GRPCStatus lets [status.FromError] return the status with all of its details.
func (e *Error) GRPCStatus() *status.Status {
	if e.status != nil {
		return e.status
	}
	return status.New(e.Code, e.Message)
}

func (e *Error) category() error {
	switch e.Code {
	case codes.InvalidArgument, codes.OutOfRange, codes.Unimplemented:
		return ErrInvalid
	case codes.NotFound:
		return ErrNotFound
	case codes.AlreadyExists:
		return ErrAlreadyExists
	case codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated, codes.Aborted:
		return ErrRefused
	case codes.ResourceExhausted:
		return ErrResourceExhausted
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return ErrUnavailable
	default:
		return ErrInternal
	}
}

// isRetryable reports whether another attempt, possibly on another node, may succeed.
func (e *Error) isRetryable() bool {
	return e.category() == ErrUnavailable || e.Code == codes.Unknown
}

// isResumable reports whether a stream may continue later or on another node.
func (e *Error) isResumable() bool {
	isBroken := e.Code == codes.Internal && e.Reason == ""
	return e.isRetryable() || isBroken || e.Reason == "TOO_MANY_WATCHERS" || e.Reason == "WATCHER_TOO_SLOW"
}

// fromGRPC converts an error of grpc-go, which must not be nil.
func fromGRPC(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	s := status.Convert(err)
	e := &Error{Code: s.Code(), Message: s.Message(), status: s}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			e.Reason, e.Metadata = detail.Reason, detail.Metadata
		case *errdetails.RetryInfo:
			e.RetryAfter = detail.RetryDelay.AsDuration()
		}
	}
	switch {
	case e.Reason == "" && (strings.HasPrefix(e.Message, httpStatusPrefix+"431") || strings.HasPrefix(e.Message, headerLimitPrefix)):
		return headersTooLarge()
	case e.Reason == "" && strings.HasPrefix(e.Message, httpStatusPrefix+"413"):
		return messageTooLarge()
	case e.Reason == "" && isBrokenStream(e.Message):
		e.Code, e.status = codes.Unavailable, nil
	case e.Message == "" && e.Code == codes.Unimplemented:
		e.Message = "the endpoint does not serve this call: give a node's client address, not its peer address, or upgrade the node"
	case e.Message == "":
		e.Message = fmt.Sprintf("the endpoint answered with the gRPC status %v and no message", e.Code)
	}
	return e
}

// isBrokenStream recognizes the statuses that grpc-go makes up for a stream that ended without one. Their codes say
// nothing about the call's outcome, and only their text distinguishes them.
func isBrokenStream(message string) bool {
	return strings.HasPrefix(message, "stream terminated by RST_STREAM") ||
		message == "server closed the stream without sending trailers" || message == "unexpected EOF"
}

// interrupted returns the error for a call whose context has ended.
func interrupted(err error) *Error {
	return &Error{Code: status.FromContextError(err).Code(), Message: err.Error(), cause: err}
}

func invalid(format string, arguments ...any) *Error {
	err := fmt.Errorf(format, arguments...)
	return &Error{Code: codes.InvalidArgument, Message: err.Error(), cause: errors.Unwrap(err)}
}

// requireSmall refuses headers that no node accepts. A proxy might close the connection, with its other calls.
func requireSmall(headers metadata.MD) error {
	size := 0
	for key, values := range headers {
		for _, value := range values {
			size += len(key) + len(value) + headerOverheadBytes
		}
	}
	if size > headersBytesMax {
		return headersTooLarge()
	}
	return nil
}

func headersTooLarge() *Error {
	message := "the request's headers, including the token, are too large: a node accepts 16 KiB, and a proxy may accept less; " +
		"use a smaller token, such as one with fewer groups"
	return &Error{Code: codes.ResourceExhausted, Reason: "HEADERS_TOO_LARGE", Message: message}
}

func messageTooLarge() *Error {
	message := "the request exceeds a proxy's limit on request size, such as nginx's `client_max_body_size`, which is 1 MiB by " +
		"default: raise that limit, or split the call"
	return &Error{Code: codes.ResourceExhausted, Reason: "MESSAGE_TOO_LARGE", Message: message}
}

func malformedResponse(problem string) *Error {
	return &Error{Code: codes.Internal, Message: "the response " + problem}
}
