"""Loopback proxies for plaintext HTTP/2 that count or refuse calls, and delay, cut or swallow responses."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from typing import Any, BinaryIO

PREFACE_BYTES = 24
FRAME_HEADER_BYTES = 9
DATA, HEADERS, RST_STREAM = 0, 1, 3
END_STREAM, END_HEADERS = 1, 4
PROBE_TIMEOUT_S = 5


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
        self.has_data = False
        self.delay = 0.0
        self.is_blackholed = False
        # The HTTP status with which the proxy itself answers every call.
        self.refusal: int | None = None
        self._target = target
        self._faults = faults
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = [self._listener]
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        _spawn(self._accept)
        stack.callback(self._close)

    def _connect(self) -> socket.socket:
        return _connect(self._target)

    def _close(self) -> None:
        for each in self._sockets:
            _shut_down(each, socket.SHUT_RDWR)
            each.close()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            try:
                node = self._connect()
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
                    stream = frame[5:FRAME_HEADER_BYTES]
                    if self.refusal is None or not any(stream):
                        node.sendall(frame)
                    elif frame[3] == HEADERS:
                        client.sendall(_refusal(self.refusal, stream))
        _shut_down(node, socket.SHUT_RDWR)

    def _forward_responses(self, node: socket.socket, client: socket.socket, is_broken: threading.Event) -> None:
        with suppress(OSError), node.makefile("rb") as source:
            for frame in _frames(source):
                if self.is_blackholed:
                    continue
                if frame[3] == DATA:
                    self.has_data = True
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


class Balancer(Proxy):
    """One address for all nodes, like a Kubernetes Service: a new connection goes to the first ready node, and stays."""

    def __init__(self, stack: ExitStack, nodes: list[dict[str, Any]], faults: Faults) -> None:
        # The number of the node that each connection went to.
        self.targets: list[int] = []
        self._nodes = nodes
        super().__init__(stack, nodes[0]["client"], faults)

    def _connect(self) -> socket.socket:
        for number, node in enumerate(self._nodes, 1):
            if is_ready(node):
                self.targets.append(number)
                return _connect(node["client"])
        raise ConnectionRefusedError("no node is ready")


def is_ready(node: dict[str, Any]) -> bool:
    with suppress(OSError), closing(HTTPConnection(node["http"], timeout=PROBE_TIMEOUT_S)) as probe:
        probe.request("GET", "/readyz")
        return probe.getresponse().status == 200
    return False


def _connect(address: str) -> socket.socket:
    return socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])))


def _refusal(status: int, stream: bytes) -> bytes:
    """Returns an error page as nginx sends it, with a reset for the rest of the request."""
    # HPACK literals for `:status` and `content-type`, which leave the node's header table alone.
    headers = b"\x08\x03%d\x0f\x10\x09text/html" % status
    frames = [(HEADERS, END_HEADERS, headers), (DATA, END_STREAM, b"<html>refused</html>"), (RST_STREAM, 0, bytes(4))]
    return b"".join(len(body).to_bytes(3) + bytes([kind, flags]) + stream + body for kind, flags, body in frames)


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
