"""Schedules the attempts of one call. It does no I/O, so the blocking and the asynchronous client share it.

After a failure, the next attempt goes at once to a node that the call has not tried, and backoff begins only when it has
tried all. A decision is also hedged: if its node is slow, a second attempt runs beside the first, and the first response
wins. A removal that has reached a node gets a later deadline, but its attempts stay as short as those of other calls.
"""

import random
import time
from collections import Counter
from dataclasses import dataclass

from . import _errors as errors
from ._cluster import CLUSTER_HEADER
from ._failure import Failure, Headers, require_small
from ._methods import Method
from ._node import HEDGE_DELAY_MIN_S, Node
from ._settings import Metadata, Settings

PAUSE_MIN_S = 0.01
PAUSE_MAX_S = 0.5
# An attempt needs at least this part of the timeout. A shorter one would time out and hide the previous error.
LAST_ATTEMPT_SHARE = 0.1
# The first lookup of a name may use this part of the timeout.
LOOKUP_SHARE = 0.25
# An attempt that used up its time counts as this many, so that nodes that fail quickly are retried first.
TIMEOUT_WEIGHT = 4


@dataclass(frozen=True, eq=False)
class Attempt:
    node: Node
    timeout: float
    metadata: Metadata
    began: float
    began_with_suspension: float


class Call:
    """The progress of one call. Times are readings of `time.monotonic`."""

    def __init__(self, settings: Settings, method: Method, tenant: str, now: float) -> None:
        require_small(settings.metadata)
        self._settings = settings
        self._cluster = settings.cluster
        self._method = method
        self._tenant = tenant
        self._began = now
        self._deadline = now + settings.timeout
        self._due: float | None = now
        self._pause = PAUSE_MIN_S
        # The attempts in flight, earliest first. There are at most two.
        self._running: list[Attempt] = []
        self._failures: Counter[Node] = Counter()
        self._leader: object = None
        self._may_have_applied = False
        if method.is_decision:
            self._cluster.earn_hedge()

    def wait(self, now: float) -> float | None:
        """Returns the time until the next attempt is due, or `None` if one must end first."""
        return None if self._due is None else max(self._due - now, 0)

    def start_if_due(self, now: float) -> Attempt | None:
        if self._due is None or now < self._due:
            return None
        self._due = None
        node, has_others = self._choose(now), len(self._cluster.nodes) > 1
        if node is None:
            return None
        if self._running:
            if self._is_too_late(now):
                return None
            if not self._cluster.spend_hedge():
                self._due = now + HEDGE_DELAY_MIN_S
                return None
        elif self._method.is_decision and has_others:
            self._due = now + node.hedge_delay
        node.record_attempt(now)
        timeout = min(max(self._deadline - now, 0), self._settings.timeout)
        if has_others and self._method.is_repeatable:
            # An unresponsive node must leave time to try another.
            timeout /= 2
        identity = ((CLUSTER_HEADER, self._cluster.id),) if has_others else ()
        self._running.append(Attempt(node, timeout, self._settings.metadata + identity, now, _time_with_suspension()))
        return self._running[-1]

    def succeed(self, attempt: Attempt, headers: Headers, now: float) -> None:
        """Ends the call. Raises if its response is a decision that is too old."""
        self._cluster.observe(attempt.node, headers)
        attempt.node.record_forwarding(self._tenant, "portcullis-forwarded" in headers, now)
        attempt.node.record_response(now - attempt.began, self._method.is_decision)
        self._blame_overtaken(attempt, now)
        age = max(now - attempt.began, _time_with_suspension() - attempt.began_with_suspension)
        most = self._settings.max_decision_age
        if self._method.is_decision and age > most:
            message = f"the decision is {age:.3f} s old and the maximum age is {most:g} s: retry the request"
            raise errors.DecisionTooOldError(message)

    def fail(self, attempt: Attempt, failure: Failure, now: float) -> None:
        """Records a failed attempt. Raises if that ends the call."""
        self._cluster.observe(attempt.node, failure.headers)
        if failure.is_unimplemented and (field := self._method.recent_field):
            message = f"the node is too old to know the field `{field}`: upgrade all nodes first"
            failure = Failure(errors.RefusedError(message, "NODE_TOO_OLD"), failure.headers)
        self._may_have_applied |= self._method.is_write and failure.may_have_applied
        if not failure.is_transient:
            # The extra attempt may be what exceeded the limit, so the other one decides.
            if isinstance(failure.error, errors.ResourceExhaustedError) and len(self._running) > 1:
                self._running.remove(attempt)
                return
            attempt.node.record_refusal()
            self._blame_overtaken(attempt, now)
            raise self._outcome(failure.error)
        self._running.remove(attempt)
        self._cluster.record_failure(attempt.node, now)
        if failure.is_unsent:
            self._cluster.report_unreachable(attempt.node, failure.error)
        if self._may_have_applied and not self._method.is_repeatable:
            raise self._outcome(failure.error)
        # A wrong address or a wrong TLS setting is reported at the usual timeout.
        if self._method.is_removal and not failure.is_unsent and not failure.is_mismatch:
            self._deadline = max(self._deadline, self._began + self._settings.removal_timeout)
        self._failures[attempt.node] += TIMEOUT_WEIGHT if now - attempt.began >= attempt.timeout / 2 else 1
        self._leader = failure.headers.get("portcullis-leader")
        self._schedule_retry(now)
        if self._due is None and not self._running:
            raise self._outcome(self._gave_up(failure))

    def interrupted(self, error: errors.UsageError) -> Exception:
        """Returns the error of a call whose client was closed. A `UsageError` would say that nothing was sent."""
        return self._outcome(errors.UnavailableError(str(error))) if self._may_have_applied else error

    def _choose(self, now: float) -> Node | None:
        def rank(node: Node) -> tuple[int, bool, bool, bool, float]:
            is_follower = self._leader is None or str(node.address) != self._leader
            forwards = node.forwards(self._tenant, now)
            return self._failures[node], node.is_avoided(now), forwards, is_follower, node.latency

        busy = [attempt.node for attempt in self._running]
        return min((node for node in self._cluster.nodes if node not in busy), key=rank, default=None)

    def _schedule_retry(self, at: float) -> None:
        node = self._choose(at)
        if node is None or self._failures[node]:
            at += self._pause * random.uniform(0.5, 1)
            self._pause = min(2 * self._pause, PAUSE_MAX_S)
        self._due = None if self._is_too_late(at) else at

    def _is_too_late(self, at: float) -> bool:
        return at + self._settings.timeout * LAST_ATTEMPT_SHARE >= self._deadline

    def _blame_overtaken(self, winner: Attempt, now: float) -> None:
        for attempt in self._running[: self._running.index(winner)]:
            self._cluster.record_failure(attempt.node, now)

    def _gave_up(self, last: Failure) -> errors.Error:
        # A mismatch means that the client's own cluster is not responding.
        if last.error.reason and not last.is_mismatch:
            return last.error
        endpoints = ",".join(map(str, self._cluster.endpoints))
        waited = self._deadline - self._began
        return errors.UnavailableError(f"no node could be reached at {endpoints} within {waited:.3g} s: {last.error}")

    def _outcome(self, last: errors.Error) -> errors.Error:
        """Once an attempt may have been applied, a later one that changed nothing does not make the write a failure."""
        # A refusal by the state machine is the outcome stored under the key. These come before that.
        is_early = isinstance(last, errors.UnavailableError | errors.ResourceExhaustedError)
        is_early |= last.reason in ("PERMISSION_DENIED", "UNAUTHENTICATED", "NODE_TOO_OLD")
        if not self._may_have_applied or not is_early or last.reason in ("OUTCOME_UNKNOWN", "SHARD_UNCONFIRMED"):
            return last
        remedy = "read the state" + (" or retry with the same idempotency key" if self._method.is_keyed else "")
        message = (
            f"the outcome is unknown: an attempt may have been applied, so {remedy}; the last one ended with: {last}"
        )
        return errors.OutcomeUnknownError(message, "OUTCOME_UNKNOWN", retry_after=last.retry_after)


def _time_with_suspension() -> float:
    """Reads a clock that keeps running while the machine is suspended."""
    clock = getattr(time, "CLOCK_BOOTTIME", None)
    return time.time() if clock is None else time.clock_gettime(clock)
