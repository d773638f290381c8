"""A loopback proxy for plaintext HTTP/2 that counts calls, and delays, cuts or swallows responses."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from typing import BinaryIO

PREFACE_BYTES = 24
FRAME_HEADER_BYTES = 9
DATA, HEADERS = 0, 1


class Faults:
    """The breaks that are due on any of a client's connections."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.arm(0, 0, False)

    def arm(self, times: int, after_bytes: int, is_silent: bool) -> None:
        with self._lock:
            self.breaks, self.is_silent = 0, is_silent
            self._times, self._after_bytes, self._passed_bytes = times, after_bytes, 0

    def allowance(self, length: int) -> int | None:
        """Returns how many of these bytes of response data pass before the connection breaks, or `None` for no break."""
        with self._lock:
            left = self._after_bytes - self._passed_bytes
            if self.breaks == self._times or length <= left:
                self._passed_bytes += length
                return None
            self.breaks += 1
            self._passed_bytes = 0
            return left


class Proxy:
    def __init__(self, stack: ExitStack, target: str, faults: Faults) -> None:
        self.calls = 0
        self.delay = 0.0
        self.is_blackholed = False
        self._target = ("127.0.0.1", int(target.rpartition(":")[2]))
        self._faults = faults
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = [self._listener]
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        _spawn(self._accept)
        stack.callback(self._close)

    def _close(self) -> None:
        for each in self._sockets:
            _shut_down(each, socket.SHUT_RDWR)
            each.close()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            try:
                node = socket.create_connection(self._target)
            except OSError:
                client.close()
                continue
            for each in [client, node]:
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._sockets.append(each)
            is_broken = threading.Event()
            _spawn(self._forward_requests, client, node, is_broken)
            _spawn(self._forward_responses, node, client, is_broken)

    def _forward_requests(self, client: socket.socket, node: socket.socket, is_broken: threading.Event) -> None:
        with suppress(OSError), client.makefile("rb") as source:
            node.sendall(source.read(PREFACE_BYTES))
            for frame in _frames(source):
                if not is_broken.is_set() and not self.is_blackholed:
                    self.calls += frame[3] == HEADERS
                    node.sendall(frame)
        _shut_down(node, socket.SHUT_RDWR)

    def _forward_responses(self, node: socket.socket, client: socket.socket, is_broken: threading.Event) -> None:
        with suppress(OSError), node.makefile("rb") as source:
            for frame in _frames(source):
                if self.is_blackholed:
                    continue
                if frame[3] == DATA:
                    time.sleep(self.delay)
                    if (allowance := self._faults.allowance(len(frame) - FRAME_HEADER_BYTES)) is not None:
                        is_broken.set()
                        client.sendall(frame[: FRAME_HEADER_BYTES + allowance] if allowance else b"")
                        if self._faults.is_silent:
                            return
                        break
                client.sendall(frame)
        # Unlike closing, this cannot reset the connection and discard what the client has yet to read.
        if not self.is_blackholed:
            _shut_down(client, socket.SHUT_WR)


def _frames(source: BinaryIO) -> Iterator[bytes]:
    while len(header := source.read(FRAME_HEADER_BYTES)) == FRAME_HEADER_BYTES:
        yield header + source.read(int.from_bytes(header[:3]))


def _shut_down(connection: socket.socket, how: int) -> None:
    with suppress(OSError):
        connection.shutdown(how)


def _spawn(function: Callable[..., None], *arguments: object) -> None:
    def run() -> None:
        # The end of a scenario closes the sockets under their threads.
        with suppress(OSError):
            function(*arguments)

    threading.Thread(target=run, daemon=True).start()
