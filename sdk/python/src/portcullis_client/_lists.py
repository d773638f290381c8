"""Decides how to fill a page with the rows that a subject may see. The clients make the calls.

The application's database knows the order, and Portcullis the access. Checking rows in order is fast for a subject who
sees many of them, and sorting the result of a lookup is fast for one who sees few. The two take turns until either has
the page. The lookup only narrows the query: a row is listed because a check allows it.

`lists.ts` and `lists.go` take the same steps.
"""

import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from inspect import isawaitable

from ._errors import Error, ResourceExhaustedError, UsageError
from ._results import Decision

PAGE_ROWS_MAX = 1_000
BATCH_ROWS_MIN = 64
BATCH_ROWS_MAX = 2_000
SCAN_ROWS_DEFAULT = 50_000
# About this many results of a lookup cost as much as fetching and checking one row.
IDS_PER_ROW = 32
# While at least one row in this many is allowed, the page fills sooner than a lookup would end.
ROWS_PER_ALLOW_MAX = 32
# The longest that one list waits for quotas in total.
WAIT_DEFAULT_S = 30.0
# A margin is added to each retry delay. It doubles, and half of it is random.
MARGIN_MIN_S = 0.01
MARGIN_MAX_S = 1.0
LIMIT_EXCEEDED = "LIST_LIMIT_EXCEEDED"
# The reasons for which one row can fail a whole lookup.
ROW_REASONS = {"CAVEAT_EVALUATION_FAILED", "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED"}


@dataclass(frozen=True)
class RowQuery[Row]:
    """Asks for the first `limit` rows that sort after `after`. Fewer rows mean that no more follow."""

    # `None` before the first row.
    after: Row | None
    limit: int
    # If set, only rows with these IDs are wanted. It is never empty.
    ids: list[str] | None


@dataclass(frozen=True)
class RowPage[Row]:
    """A page of permitted rows. Only the last page is short."""

    rows: list[Row]
    has_more: bool


type Fetch[Row] = Callable[[RowQuery[Row]], Sequence[Row]]
type AsyncFetch[Row] = Callable[[RowQuery[Row]], Awaitable[Sequence[Row]]]
type OnError[Row] = Callable[[Row, Error], None]


class Scan[Row]:
    """The progress of one page. Each round calls `query`, `to_check` and `advance`, and may then call `add_ids`."""

    def __init__(self, size: int, after: Row | None, scan_limit: int, on_error: OnError[Row] | None) -> None:
        self._size = positive("size", size, PAGE_ROWS_MAX)
        self._scan_limit = positive("scan_limit", scan_limit)
        self._on_error: Callable[[Row, Error], object] | None = on_error
        self._after = after
        self._batch = min(max(2 * (size + 1), BATCH_ROWS_MIN), BATCH_ROWS_MAX)
        self._scanned = 0
        self._allowed: list[Row] = []
        self._fetched: list[Row] = []
        self._ids: list[str] = []
        self._has_all_ids = False
        self._can_look_up = True
        # The size and the token of the lookup's next page. The size is 0 if this round needs none.
        self.ids_wanted = 0
        self.page_token: str | None = None

    def query(self) -> RowQuery[Row] | None:
        """Returns the next query, unless the lookup found nothing."""
        if not self._has_all_ids:
            return RowQuery(self._after, self._batch, None)
        return RowQuery(self._after, self._batch, self._ids) if self._ids else None

    def to_check(self, fetched: Sequence[Row]) -> list[Row]:
        """Includes the rows of earlier rounds, whose decisions would otherwise age while a slow query runs."""
        self._fetched = list(fetched)
        if len(self._fetched) > self._batch:
            raise UsageError(f"`fetch` returned {len(self._fetched)} rows: return at most `limit`, here {self._batch}")
        return self._allowed + self._fetched

    def advance(self, decisions: Sequence[Decision]) -> RowPage[Row] | None:
        """Takes the decisions for `to_check`, and returns the page if it is complete."""
        earlier, self._allowed = self._allowed, []
        for row, decision in zip(earlier + self._fetched, decisions, strict=True):
            if decision.allowed:
                if len(self._allowed) == self._size:
                    return RowPage(self._allowed, has_more=True)
                self._allowed.append(row)
            elif decision.error:
                if self._on_error is None:
                    raise decision.error
                if isawaitable(self._on_error(row, decision.error)):
                    raise UsageError("`on_error` is not awaited: give a plain function") from decision.error
        if len(self._fetched) < self._batch:
            return RowPage(self._allowed, has_more=False)
        self._scanned += self._batch
        if self._scanned >= self._scan_limit:
            remedy = "make `fetch` apply `after` and `ids`, or raise `scan_limit`"
            raise ResourceExhaustedError(f"the page is not full after {self._scanned} rows: {remedy}", LIMIT_EXCEEDED)
        is_sparse = (len(self._allowed) - len(earlier)) * ROWS_PER_ALLOW_MAX < self._batch
        self.ids_wanted = IDS_PER_ROW * self._batch if is_sparse and self._can_look_up and not self._has_all_ids else 0
        self._after = self._fetched[-1]
        self._batch = min(2 * self._batch, BATCH_ROWS_MAX)
        return None

    def add_ids(self, ids: list[str], next_page_token: str | None) -> None:
        self._ids += ids
        self.page_token = next_page_token
        if next_page_token is None:
            self._has_all_ids = True
            self._batch = self._size + 1

    def lookup_failed(self, error: Error) -> None:
        """Continues with checks alone if `on_error` may leave out the row that failed the lookup."""
        if self._on_error is None or error.reason not in ROW_REASONS:
            raise error
        self._can_look_up = False


class QuotaWait:
    """The time that one list may still wait.

    A node admits a batch of any size on credit, and refuses the next call until that is paid off. Starting the list
    again would therefore fail at the same call.
    """

    def __init__(self, wait_max: float) -> None:
        self._left = wait_max
        self._margin = MARGIN_MIN_S

    def pause_after(self, error: Error) -> float:
        """Returns the seconds after which to repeat the call. Raises its error if waiting cannot help in time."""
        if (
            not isinstance(error, ResourceExhaustedError)
            or error.retry_after is None
            or error.retry_after >= self._left
        ):
            raise error
        # After the delay alone there is quota for one call, which every waiting caller would try to take.
        pause = min(error.retry_after + self._margin * random.uniform(0.5, 1), self._left)
        self._left -= pause
        self._margin = min(2 * self._margin, MARGIN_MAX_S)
        return pause


def positive(name: str, value: int, most: int = 2**31 - 1) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not 0 < value <= most:
        raise UsageError(f"`{name}` is `{value!r}`: give an integer from 1 to {most}")
    return value


def too_many_ids(subject: str, limit: int) -> Error:
    message = f"`{subject}` has more than {limit} permitted IDs: raise `limit`, give `within`, or use `permitted_page`"
    return ResourceExhaustedError(message, LIMIT_EXCEEDED)
