"""The process of one driver."""

import json
import os
import queue
import signal
import subprocess
import threading
from contextlib import ExitStack, suppress
from typing import Any

from local import environment

RESPONSE_TIMEOUT_S = 90


class Driver:
    def __init__(self, stack: ExitStack, name: str, program: str) -> None:
        self.name = name
        self._program = os.path.abspath(program)
        self._process: subprocess.Popen[bytes] | None = None
        self._lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        stack.callback(self.stop)

    def send(self, request: dict[str, Any]) -> None:
        """Starts the driver if it is not running."""
        if self._process is None:
            self._process = subprocess.Popen(
                [self._program],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=environment(),
                start_new_session=True,
            )
            self._lines = queue.SimpleQueue()
            threading.Thread(target=_read, args=(self._process, self._lines), daemon=True).start()
        # `receive` reports a driver that has exited.
        with suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            self._process.stdin.flush()

    def has_response(self) -> bool:
        return not self._lines.empty()

    def receive(self) -> dict[str, Any]:
        try:
            line = self._lines.get(timeout=RESPONSE_TIMEOUT_S)
        except queue.Empty:
            raise AssertionError(f"no response within {RESPONSE_TIMEOUT_S} s") from None
        assert line, "the driver has exited"
        try:
            return json.loads(line)
        except ValueError:
            raise AssertionError(f"the response is not JSON: {line!r}") from None

    def stop(self) -> None:
        if self._process:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            with suppress(BrokenPipeError):
                self._process.stdin.close()
            self._process = None


def _read(process: subprocess.Popen[bytes], lines: queue.SimpleQueue[bytes]) -> None:
    with process.stdout:
        for line in process.stdout:
            lines.put(line)
    lines.put(b"")
