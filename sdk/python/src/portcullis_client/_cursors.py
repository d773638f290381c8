"""Tracks how far a response stream has come, so that it can resume at any node without duplicates or gaps."""

import time
from typing import Any

from ._errors import Error
from ._failure import Failure
from ._methods import Method
from .v1.watch_pb2 import Change

# How often a lookup is resumed without receiving a message.
RESUMPTIONS_MAX = 8
HISTORICAL_TOKEN = "02"
# A watch has a checkpoint every second.
WATCH_SILENCE_MAX_S = 6.0


class Cursor:
    """The position of a stream that can be opened again only before its first message."""

    # If set, the stream has its own connection, and fails after this many seconds without a message.
    silence_max: float | None = None

    def __init__(self, method: Method, request: Any) -> None:
        self.method = method.for_fields_of(request)
        self.request = request
        self.is_complete = False
        self._resumptions_left = RESUMPTIONS_MAX
        self._began = time.monotonic()

    def advance(self, message: Any) -> Any:
        """Moves past a message. Returns what the caller receives, if anything."""
        self._resumptions_left = 0
        return message

    def end(self) -> None:
        """Records that the node ended the stream without an error."""
        self.is_complete = True

    def interrupt(self, failure: Failure) -> None:
        """Raises unless `request` may be sent again."""
        is_over = self.method.lifetime is not None and time.monotonic() - self._began >= self.method.lifetime
        if not failure.is_transient or self._resumptions_left == 0 or is_over:
            raise failure.error
        self._resumptions_left -= 1


class LookupCursor(Cursor):
    def __init__(self, method: Method, request: Any, strict: bool | None) -> None:
        super().__init__(method, request)
        request.strict = strict is None or strict
        self._needs_schema = bool(strict)

    def relax(self, error: Error) -> bool:
        """Turns the default of `strict` off if the error says that there is no schema. Returns whether it did."""
        if self._needs_schema or not self.request.strict or error.metadata.get("schema") != "missing":
            return False
        self.request.strict = False
        return True

    def advance(self, message: Any) -> Any:
        token = message.next_page_token
        is_exact = self.request.consistency.WhichOneof("mode") in ("at_exact", "at_exact_time")
        if is_exact and token.startswith(HISTORICAL_TOKEN):
            self.request.ClearField("consistency")
        self.request.page_token = token
        self.is_complete = not token
        if self.request.page_size:
            found = message.resources if hasattr(message, "resources") else message.subjects
            self.request.page_size = max(self.request.page_size - len(found), 0)
            self.is_complete |= self.request.page_size == 0
        self._resumptions_left = RESUMPTIONS_MAX
        return message


class WatchCursor(Cursor):
    silence_max = WATCH_SILENCE_MAX_S

    def __init__(self, method: Method, request: Any) -> None:
        super().__init__(method, request)
        # The changes received so far of a commit that is incomplete.
        self._changes: list[Change] = []

    def advance(self, message: Any) -> Any:
        commit = message.response
        if message.more or self._changes:
            self._changes += commit.changes
            if message.more:
                return None
            commit.ClearField("changes")
            commit.changes.extend(self._changes)
            self._changes = []
        self.request.since = commit.position.token
        return commit

    def end(self) -> None:
        self._changes = []

    def interrupt(self, failure: Failure) -> None:
        if not failure.is_transient:
            raise failure.error
        self._changes = []
