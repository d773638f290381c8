"""Starts Portcullis and OpenFGA on loopback."""

import argparse
import random
import secrets
import socket
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from local import TIMEOUT_S, Dev, environment, start, until


@dataclass
class Server:
    """A server of OpenFGA's API, with a `HOST:PORT` for each node. Only a secured one has a key and a CA."""

    grpc: list[str]
    http: list[str]
    pid: int
    key: str | None = None
    ca_file: Path | None = None
    dev: Dev | None = None


class Setup:
    """The options of a run, and the servers that a part can start. They stop when their `stack` closes."""

    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self.options, self.folder = options, folder
        self.binary, self.tools = str(options.portcullis.resolve()), options.tools.resolve()

    def new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.folder))

    def server_under_test(self, stack: ExitStack, secure: bool = False) -> Server:
        if self.options.self_test:
            # Like Portcullis, it returns whole lists.
            unlimited = ["--listObjects-max-results=0", "--listUsers-max-results=0"]
            return self.secured_openfga(stack) if secure else self.openfga(stack, *unlimited)
        dev = Dev(stack, self.binary, self.new_folder(), *(["--secure"] if secure else []))
        server = Server(*([node[port] for node in dev.nodes] for port in ("client", "http")), dev.process.pid, dev=dev)
        if secure:
            server.key, server.ca_file = Path(dev.variables["PORTCULLIS_API_KEY_FILE"]).read_text().strip(), dev.ca_file
        return server

    def openfga(self, stack: ExitStack, *flags: str) -> Server:
        """Starts OpenFGA, by default with its datastore in memory."""
        folder, ports = self.new_folder(), unused_ports(2)
        grpc, http = (f"127.0.0.1:{port}" for port in ports)
        listeners = [
            f"--grpc-addr={grpc}",
            f"--http-addr={http}",
            "--metrics-enabled=false",
            "--playground-enabled=false",
        ]
        command = [self.tools / "openfga", "run", *listeners, "--log-level=fatal", *flags]
        process = start(stack, folder / "openfga.log", *command, HOME=str(folder))
        until("OpenFGA", lambda: process.poll() is not None or all(map(is_listening, ports)))
        assert process.poll() is None, "OpenFGA did not start"
        return Server([grpc], [http], process.pid)

    def migrate(self, engine: str, uri: str) -> list[str]:
        """Creates OpenFGA's tables in a database, and returns the flags that select it."""
        flags = [f"--datastore-engine={engine}", f"--datastore-uri={uri}"]
        command = [self.tools / "openfga", "migrate", *flags]
        subprocess.run(command, env=environment(), capture_output=True, timeout=TIMEOUT_S, check=True)
        return flags

    def secured_openfga(self, stack: ExitStack) -> Server:
        folder, key = self.new_folder(), secrets.token_hex(16)
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=openfga -addext subjectAltName=IP:127.0.0.1"
        files = ["-keyout", "tls.key", "-out", "tls.crt"]
        subprocess.run(["openssl", *request.split(), *files], cwd=folder, capture_output=True, check=True)
        tls = ["--http-tls-enabled", f"--http-tls-cert={folder}/tls.crt", f"--http-tls-key={folder}/tls.key"]
        server = self.openfga(stack, *tls, "--authn-method=preshared", f"--authn-preshared-keys={key}")
        server.key, server.ca_file = key, folder / "tls.crt"
        return server


def unused_ports(count: int) -> list[int]:
    """Returns ports below the ephemeral range, so that no outgoing connection takes one before its server starts."""
    ports: list[int] = []
    with ExitStack() as stack:
        for port in random.sample(range(20000, 32768), 100):
            with suppress(OSError):
                ports.append(stack.enter_context(socket.create_server(("127.0.0.1", port))).getsockname()[1])
            if len(ports) == count:
                return ports
    raise AssertionError("found no unused ports")


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
