"""The results of checks and lookups."""

import enum
from dataclasses import dataclass
from urllib.parse import unquote

from ._errors import (
    Error,
    InternalError,
    InvalidError,
    RefusedError,
    ResourceExhaustedError,
    UnavailableError,
)
from ._objects import parse_object
from .v1 import authorization_pb2 as pb


class Outcome(enum.Enum):
    ALLOW = "allow"
    DENY = "deny"
    # The result depends on caveat parameters that the context lacks.
    CONDITIONAL = "conditional"
    # Only in a batch. A single check raises instead.
    ERROR = "error"

    def __bool__(self) -> bool:
        return self is Outcome.ALLOW


@dataclass(frozen=True)
class Decision:
    """The result of a check. It is true only if it allows the access."""

    outcome: Outcome
    # The caveat parameters on which a conditional decision depends.
    missing: tuple[str, ...] = ()
    # A grant that allows the access, if one is needed.
    grant_id: str = ""
    # The consistency token of the state that was read.
    token: str = ""
    error: Error | None = None

    @property
    def allowed(self) -> bool:
        return self.outcome is Outcome.ALLOW

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True)
class FoundResource:
    """A result of a lookup. It is conditional if any caveat parameter is `missing`."""

    resource: str
    missing: tuple[str, ...] = ()

    @property
    def id(self) -> str:
        """The application's ID, unescaped."""
        return parse_object(self.resource)[1]


@dataclass(frozen=True)
class FoundSubject:
    """A result of a lookup. A wildcard such as `user:*` stands for all subjects of the type that are not `excluded`."""

    subject: str
    missing: tuple[str, ...] = ()
    excluded: tuple[FoundSubject, ...] = ()

    @property
    def is_wildcard(self) -> bool:
        return self.subject.endswith(":*")

    @property
    def id(self) -> str:
        """The application's ID, unescaped. For a userset, it is that of the group. A wildcard raises `UsageError`."""
        return parse_object(self.subject.partition("#")[0])[1]


@dataclass(frozen=True)
class Page[T]:
    """A page of a lookup. Any page can be short or empty, and only the last has no `next_page_token`."""

    items: list[T]
    next_page_token: str | None


OUTCOMES = {
    pb.DECISION_ALLOW: Outcome.ALLOW,
    pb.DECISION_DENY: Outcome.DENY,
    pb.DECISION_CONDITIONAL: Outcome.CONDITIONAL,
}
# The error of a batch's item has no code. Every other reason is a refusal.
ITEM_ERRORS: dict[str, type[Error]] = {
    "INVALID_FIELD": InvalidError,
    "CAVEAT_EVALUATION_FAILED": InvalidError,
    "DEPTH_EXCEEDED": ResourceExhaustedError,
    "VISITED_EXCEEDED": ResourceExhaustedError,
    "NESTING_EXCEEDED": ResourceExhaustedError,
    "ANSWER_CHANGING": UnavailableError,
}


def decision(response: pb.CheckResponse) -> Decision:
    result = _decision(response, response.evaluation)
    if result.error:
        raise result.error
    return result


def decisions(response: pb.BatchCheckResponse, expected: int) -> list[Decision]:
    if len(response.results) != expected:
        raise InternalError(f"the node returned {len(response.results)} results for {expected} checks")
    return [
        _failed(result) if result.error_reason else _decision(result, response.evaluation)
        for result in response.results
    ]


def resources(message: pb.LookupResourcesResponse, conditional: bool) -> list[FoundResource]:
    found = (each for each in message.resources if conditional or not each.missing)
    return [FoundResource(each.resource, tuple(each.missing)) for each in found]


def permitted_ids(message: pb.LookupResourcesResponse) -> list[str]:
    """Skips the validation of `parse_object`, which the node has done, and which would dominate a long list."""
    escaped = [each.resource.partition(":")[2] for each in message.resources if not each.missing]
    # A row whose ID looks like the pseudonym of an erased object is another object.
    return [unquote(id) if "%" in id else id for id in escaped if id[0] != "~"]


def subjects(message: pb.LookupSubjectsResponse, conditional: bool) -> list[FoundSubject]:
    return [_subject(each) for each in message.subjects if conditional or not each.missing]


def _decision(result: pb.CheckResponse | pb.BatchCheckResult, evaluation: pb.Evaluation) -> Decision:
    if result.decision not in OUTCOMES:
        message = f"the node returned the unknown decision {result.decision}: upgrade the client"
        return Decision(Outcome.ERROR, error=InternalError(message))
    return Decision(OUTCOMES[result.decision], tuple(result.missing), result.grant_id, evaluation.position.token)


def _failed(result: pb.BatchCheckResult) -> Decision:
    kind = ITEM_ERRORS.get(result.error_reason, RefusedError)
    return Decision(Outcome.ERROR, error=kind(result.error_message, result.error_reason))


def _subject(found: pb.FoundSubject) -> FoundSubject:
    return FoundSubject(found.subject, tuple(found.missing), tuple(map(_subject, found.excluded)))
