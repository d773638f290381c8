"""The clusters that the scenarios run against."""

import json
import os
import signal
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from local import Dev, environment, free_ports, start, until

Node = dict[str, Any]


class Plain(Dev):
    """Three nodes without TLS, whose links to each other can be cut."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path) -> None:
        super().__init__(stack, binary, folder, "--regions=us-east,us-east,us-east")
        self.folder = folder
        self.values: dict[str, Any] = {}
        self.fault_began = 0.0
        self._undo = ExitStack()

    def leader_first(self) -> list[Node]:
        def leader() -> int | None:
            status = json.loads(self.run("cluster status -o json"))
            is_healthy = all(node.get("lease", {}).get("held") for node in status["nodes"])
            return status["leader"] if is_healthy else None

        first = until("a lease at every node", leader)
        return sorted(self.nodes, key=lambda node: node["id"] != first)

    def inject(self, fault: str, node: Node) -> None:
        self.fault_began = time.monotonic()
        if fault == "partition":
            self.run(f"dev partition {node['id']}")
            self._undo.callback(self.run, "dev heal")
        elif fault == "pause":
            os.kill(node["pid"], signal.SIGSTOP)
            self._undo.callback(os.kill, node["pid"], signal.SIGCONT)
        else:
            assert fault == "kill", fault
            os.kill(node["pid"], signal.SIGKILL)

    def restore(self) -> None:
        self._undo.close()


class Secured:
    """One node with TLS, which accepts API keys and client certificates. `portcullis dev` cannot trust a client CA."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path) -> None:
        self.folder = folder
        self._binary = binary
        self._issue_certificates()
        callers = (
            f'client-ca-file = "{folder}/clients.crt"\n[[certificates]]\ncommon-name = "app"\nsubject = "service:app"\n'
        )
        (folder / "callers.toml").write_text(callers)
        client, peer, http = (f"127.0.0.1:{port}" for port in free_ports(3))
        flags = [f"--listen={client}", f"--peer-listen={peer}", f"--http-listen={http}", "--clock-sync=ignore"]
        flags += ["--tls", "--node-id=1", "--data-dir=node", "--callers-file=callers.toml"]
        start(stack, folder / "portcullis.log", binary, "serve", *flags)
        self._variables = {"PORTCULLIS_ENDPOINT": client, "PORTCULLIS_CA_FILE": str(folder / "node/tls/ca.crt")}
        key = until("the secured node", lambda: self.run("cluster init --admin=user:root")).strip()
        self._variables["PORTCULLIS_API_KEY"] = key
        self.run("--tenant=system grant service:app admin tenant:system")
        self.values = {
            "ca_file": self._variables["PORTCULLIS_CA_FILE"],
            "other_ca_file": str(folder / "clients.crt"),
            "certificate_file": str(folder / "app.crt"),
            "key_file": str(folder / "app.key"),
            "api_key": key,
            "powerless_key": json.loads(self.run("key create user:nobody -o json"))["key"],
        }

    def run(self, line: str, *more: str) -> str:
        words = [self._binary, "--timeout=60s", *line.split(), *more]
        done = subprocess.run(words, env=environment(**self._variables), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout

    def leader_first(self) -> list[Node]:
        return [{"client": self._variables["PORTCULLIS_ENDPOINT"]}]

    def restore(self) -> None:
        pass

    def _issue_certificates(self) -> None:
        signed = (
            "-CA clients.crt -CAkey clients.key -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=clientAuth"
        )
        for name, flags in [("clients", ""), ("app", signed)]:
            line = (
                f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN={name} {flags}"
            )
            files = ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
            subprocess.run([*line.split(), *files], cwd=self.folder, capture_output=True, check=True)


Cluster = Plain | Secured
