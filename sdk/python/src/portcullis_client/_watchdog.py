"""Limits single waits on a blocking stream. gRPC has only a deadline for the whole stream."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Self


class Watchdog:
    def __init__(self, cancel: Callable[[], object]) -> None:
        self._cancel = cancel
        self._deadline: float | None = None
        self._is_stopped = False
        self._changed = threading.Condition()

    def __enter__(self) -> Self:
        threading.Thread(target=self._run, name="portcullis-watchdog", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify()

    @contextmanager
    def limit(self, seconds: float | None) -> Iterator[None]:
        """Cancels the stream if the block takes longer than this."""
        if seconds is not None:
            with self._changed:
                self._deadline = time.monotonic() + seconds
                self._changed.notify()
        try:
            yield
        finally:
            self._deadline = None

    def _run(self) -> None:
        with self._changed:
            while not self._is_stopped:
                deadline = self._deadline
                if deadline is not None and deadline <= time.monotonic():
                    self._cancel()
                    return
                self._changed.wait(None if deadline is None else deadline - time.monotonic())
