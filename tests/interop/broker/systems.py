"""The real systems of the broker's suite, all on loopback, and a proxy that injects faults between them."""

import contextlib
import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

TIMEOUT_S = 180


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def until[T](what: str, look: Callable[[], T]) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while not (seen := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return seen


def attempt(*words: object, **options: Any) -> subprocess.CompletedProcess[str]:
    command = [str(word) for word in words]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False, **options)


def run(*words: object, **options: Any) -> str:
    result = attempt(*words, **options)
    assert result.returncode == 0, f"{words} ended with {result.returncode}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


class Process:
    """A server whose output goes to a file. It can be started again after it was stopped."""

    def __init__(self, log: Path, *words: object, stop_with: int = signal.SIGKILL, **options: Any) -> None:
        self.log, self.words, self.stop_with, self.options = log, [str(word) for word in words], stop_with, options
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(self.words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **self.options)

    def stop(self) -> None:
        self.child.send_signal(self.stop_with)
        self.child.wait()

    def is_running(self) -> bool:
        return self.child.poll() is None


class Proxy:
    """Relays TCP. It can swallow all traffic, and call a function right after it has passed on a chosen message."""

    def __init__(self, port: int) -> None:
        self.target, self.listener = port, socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.is_silent, self.sent, self.sockets = False, b"", []
        self.trap: tuple[int, Callable[[], None]] | None = None
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            try:
                client = self.listener.accept()[0]
            except OSError:
                return
            try:
                server = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                client.close()
                continue
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.sockets += [client, server]
            for ends in ((client, server, True), (server, client, False)):
                threading.Thread(target=self.relay, args=ends, daemon=True).start()

    def relay(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if self.is_silent:
                    continue
                if is_request:
                    self.sent += data
                    if self.trap:
                        left, spring = self.trap
                        self.trap = (left - 1, spring) if left > 1 else None
                        if left == 1:
                            spring()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def heal(self) -> None:
        """Ends the silence, and the connections that have lost data in it."""
        sockets, self.sockets, self.is_silent = self.sockets, [], False
        for end in sockets:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.heal()


def certificate(folder: Path) -> None:
    """Writes `ca.crt`, and `server.crt` and `server.key` for 127.0.0.1."""
    new = "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1"
    run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.crt".split(), cwd=folder)
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    signed = f"{new} -subj /CN=server -keyout server.key -out server.crt -CA ca.crt -CAkey ca.key {extensions}"
    run(*signed.split(), cwd=folder)


class Postgres:
    def __init__(self, folder: Path, programs: Path | None = None) -> None:
        found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        initdb = (programs and programs / "initdb") or shutil.which("initdb") or (found and found[-1])
        assert initdb, "PostgreSQL is not installed: install its server, or put `initdb` on the PATH"
        self.programs, self.port = Path(initdb).resolve().parent, free_port()
        self.home = home = Path(tempfile.mkdtemp(dir=folder))
        self.environment = {
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.port),
            "PGUSER": "postgres",
            "PGPASSWORD": "secret",
            "PGDATABASE": "postgres",
        }
        (home / "password").write_text("secret")
        for name in ("server.crt", "server.key"):
            shutil.copy(folder / name, home)
        options: dict[str, Any] = {"cwd": home}
        self.options = options
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            options["user"] = "nobody"
            for path in (home, *home.iterdir()):
                shutil.chown(path, "nobody")
        flags = "-N -E UTF8 --no-locale -U postgres -A scram-sha-256 --pwfile password data"
        run(initdb, *flags.split(), **options)
        flags = f"-D data -h 127.0.0.1 -p {self.port} -F -l -c unix_socket_directories="
        flags += " -c ssl_cert_file=../server.crt -c ssl_key_file=../server.key"
        program, log = self.programs / "postgres", folder / "postgres.log"
        self.process = Process(log, program, *flags.split(), stop_with=signal.SIGQUIT, **options)
        self.wait()

    @staticmethod
    def clone(prefix: Path, folder: Path) -> Path:
        """Copies an installation to a folder that the server's user can enter, and returns its programs."""
        # A plain copy would still read its time zones from the original prefix.
        run("micromamba", "create", "--yes", "--quiet", "--clone", prefix, "--prefix", folder / "newest")
        return folder / "newest/bin"

    def pooler(self, port: int, passwords: dict[str, str]) -> Process:
        """Starts PgBouncer in transaction mode."""
        (self.home / "users.txt").write_text("".join(f'"{user}" "{word}"\n' for user, word in passwords.items()))
        (self.home / "pool.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={self.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
            f"listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users.txt\n"
            "pool_mode = transaction\nserver_reset_query_always = 1\n"
        )
        program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
        assert program, "PgBouncer is not installed: install it"
        return Process(self.home.parent / "pool.log", program, "pool.ini", **self.options)

    def wait(self) -> None:
        until("PostgreSQL", lambda: self.attempt("SELECT 1").returncode == 0)

    def tool(self, name: str, *words: object) -> str:
        """Runs one of the server's programs as the server's user."""
        return run(self.programs / name, *words, env=os.environ | self.environment, **self.options)

    def psql(self, user: str, *statements: str) -> list[str]:
        commands = [word for statement in statements for word in ("-c", statement)]
        return [str(self.programs / "psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", "-U", user, *commands]

    def attempt(self, statement: str, user: str = "postgres") -> subprocess.CompletedProcess[str]:
        return attempt(*self.psql(user, statement), env=os.environ | self.environment)

    def sql(self, statement: str, user: str = "postgres") -> str:
        return run(*self.psql(user, statement), env=os.environ | self.environment)


class Kubernetes:
    def __init__(self, folder: Path, tools: Path) -> None:
        self.port, self.folder, self.tools = free_port(), folder, tools
        self.admin, broker = secrets.token_hex(16), secrets.token_hex(16)
        (folder / "tokens.csv").write_text(f"{self.admin},admin,1,system:masters\n{broker},broker,2\n")
        (folder / "kubernetes.token").write_text(broker)
        run("openssl", "genrsa", "-out", folder / "accounts.key", "2048")
        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        flags = f"--listen-client-urls={clients} --advertise-client-urls={clients} --listen-peer-urls={peers}"
        self.etcd = Process(folder / "etcd.log", tools / "etcd", "--data-dir=etcd", *flags.split(), cwd=folder)
        flags = (
            f"--etcd-servers={clients} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={self.port} "
            "--endpoint-reconciler-type=none --tls-cert-file=server.crt --tls-private-key-file=server.key "
            "--token-auth-file=tokens.csv --authorization-mode=RBAC --service-account-issuer=https://localhost "
            "--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
        )
        self.process = Process(folder / "apiserver.log", tools / "kube-apiserver", *flags.split(), cwd=folder)

    def wait(self) -> None:
        until("kube-apiserver", lambda: self.attempt("get --raw=/readyz").returncode == 0)

    def attempt(self, line: str, *more: str) -> subprocess.CompletedProcess[str]:
        flags = f"--kubeconfig={os.devnull} --cache-dir=cache --certificate-authority=ca.crt --token={self.admin}"
        server = f"--server=https://127.0.0.1:{self.port}"
        return attempt(self.tools / "kubectl", server, *flags.split(), *line.split(), *more, cwd=self.folder)

    def kubectl(self, line: str, *more: str) -> str:
        result = self.attempt(line, *more)
        assert result.returncode == 0, f"kubectl {line}: {result.stderr}"
        return result.stdout.strip()


class Moto:
    def __init__(self, folder: Path) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.process = Process(
            folder / "moto.log", sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", self.port
        )

    def wait(self) -> None:
        def answers() -> bool:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with contextlib.suppress(OSError), opener.open(f"{self.url}/moto-api/", timeout=TIMEOUT_S):
                return True
            return False

        until("moto", answers)


class Cluster:
    """`portcullis dev --secure`."""

    def __init__(self, folder: Path, program: Path) -> None:
        ready, data = folder / "ready.json", folder / "cluster"
        flags = f"dev --secure --base-port 0 --data-dir {data} --ready-file {ready}"
        self.process = Process(folder / "cluster.log", program, *flags.split(), stop_with=signal.SIGINT)
        self.nodes = json.loads(until("the cluster", lambda: ready.exists() and ready.read_text()))["nodes"]
        self.environment = {
            "PORTCULLIS_ENDPOINT": ",".join(node["client"] for node in self.nodes),
            "PORTCULLIS_CA_FILE": str(data / "node-1/tls/ca.crt"),
            "PORTCULLIS_API_KEY_FILE": str(data / "admin.key"),
        }
