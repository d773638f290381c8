"""The exceptions that the client raises."""

from collections.abc import Mapping


class UsageError(ValueError):
    """The client rejected an option or an argument, and sent nothing."""


class Error(Exception):
    """A call failed. The client has already retried transient errors.

    `reason` and `metadata` are those of `google.rpc.ErrorInfo`, and are empty if no node gave them. `retry_after` is
    the delay in seconds after which a retry may succeed, if a node gave one.
    """

    def __init__(
        self,
        message: str,
        reason: str = "",
        metadata: Mapping[str, str] | None = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.metadata = dict(metadata or {})
        self.retry_after = retry_after


class InvalidError(Error):
    """The request is invalid and must be corrected."""


class NotFoundError(Error):
    """A referenced item does not exist."""


class AlreadyExistsError(Error):
    """The item already exists."""


class RefusedError(Error):
    """The current state does not allow the request, or the caller is not authenticated or authorized."""


class ResourceExhaustedError(Error):
    """A limit was exceeded. Reduce the size or rate of requests."""


class InternalError(Error):
    """The node failed unexpectedly, or sent a response that this client does not understand."""


class UnavailableError(Error):
    """No node served the call in time."""


class OutcomeUnknownError(UnavailableError):
    """The write may have been applied. Read the state, or retry with the same `idempotency_key`."""


class DecisionTooOldError(UnavailableError):
    """The decision arrived after `max_decision_age`, and was discarded."""
