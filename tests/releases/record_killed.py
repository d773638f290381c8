#!/usr/bin/env python3
"""Records three replicas of a release that were killed under load, each at another position.

usage: record_killed.py NAME BINARY [VERSION...]

Writes tests/releases/NAME/killed.tar.xz, with one cluster for the newest cluster version and one for each VERSION.
Node 3 dies first. Node 2 dies later, so that node 1 ends with entries that are not committed.
"""

import contextlib
import itertools
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

PORT = 27620
NODES = (1, 2, 3)
WRITERS = 2
SHARDS_SINCE = 10


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.05)


class Cluster:
    def __init__(self, binary: Path, folder: Path, version: int) -> None:
        self.binary = binary
        self.folder = folder
        self.version = version
        # A membership holds addresses, so each recording has loopback addresses of its own.
        self.hosts = {node: f"127.86.{version}.{node}" for node in NODES}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.is_loaded = True
        # For each tenant, the subjects whose last write was acknowledged, and whether they are allowed.
        self.decisions: dict[str, dict[str, bool]] = {}

    def start(self, node: int) -> None:
        host = self.hosts[node]
        line = (
            f"serve --node-id {node} --data-dir {node} --active-version-max {self.version} --clock-sync ignore "
            f"--listen {host}:{PORT} --peer-listen {host}:{PORT + 1} --http-listen {host}:{PORT + 2}"
        )
        join = [] if node == 1 else ["--join", f"{self.hosts[1]}:{PORT}"]
        command = [str(self.binary), *line.split(), *join]
        self.processes[node] = subprocess.Popen(command, cwd=self.folder, stderr=subprocess.DEVNULL)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def run(self, line: str) -> str:
        """Repeats a command until it succeeds, and returns its output."""
        command = [str(self.binary), "--endpoint", f"{self.hosts[1]}:{PORT}", *shlex.split(line)]
        for _ in range(100):
            done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
            if done.returncode == 0:
                return done.stdout
            time.sleep(0.2)
        sys.exit(f"`{line}` failed: {done.stderr}")

    def write(self, method: str, message: dict[str, object]) -> None:
        url = f"http://{self.hosts[1]}:{PORT + 2}/portcullis.v1.Grants/{method}"
        request = urllib.request.Request(url, json.dumps(message).encode(), {"content-type": "application/json"})
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10).close()

    def load(self, tenant: str, writer: int) -> None:
        """Grants a role to new subjects, and revokes it from every second one."""
        for number in itertools.takewhile(lambda _: self.is_loaded, itertools.count()):
            name = f"w{writer}n{number}"
            is_kept = number % 2 == 0
            with contextlib.suppress(OSError):
                grant = {"id": name, "subject": f"user:{name}", "role": "viewer", "scope": "document:plan"}
                self.write("CreateGrant", {"tenant": tenant, **grant})
                if not is_kept:
                    self.write("RevokeGrants", {"tenant": tenant, "ids": [name]})
                self.decisions[tenant][f"user:{name}"] = is_kept

    def wait_for_writes(self, count: int) -> None:
        wanted = {tenant: len(decisions) + count for tenant, decisions in self.decisions.items()}
        until(lambda: all(len(self.decisions[tenant]) >= total for tenant, total in wanted.items()))

    def form(self) -> dict[str, str]:
        """Returns the tenant of each shard."""
        self.start(1)
        self.run("cluster init")
        for node in NODES[1:]:
            self.start(node)
            self.run(f"cluster promote {node}")
        tenants = {"root": "default"}
        if self.version >= SHARDS_SINCE:
            self.run("--timeout 60s shard create eu --nodes 1,2,3")
            self.run("tenant create acme --shard eu")
            tenants["eu"] = "acme"
        for shard, tenant in tenants.items():
            self.run(f"--tenant {tenant} role create viewer --permission document#view")
            self.run(f"cluster transfer-leader --to 1 --shard {shard}")
        return tenants

    def record(self) -> None:
        tenants = self.form()
        self.decisions = {tenant: {} for tenant in tenants.values()}
        loads = itertools.product(tenants.values(), range(WRITERS))
        threads = [threading.Thread(target=self.load, args=load, daemon=True) for load in loads]
        for thread in threads:
            thread.start()
        self.wait_for_writes(10)
        self.kill(3)
        self.wait_for_writes(10)
        keys = {shard: self.run(f"audit keys --shard {shard}").strip() for shard in tenants}
        for shard in tenants:
            (self.folder / f"{shard}-head.txt").write_text(self.run(f"audit head --shard {shard}"))
        self.wait_for_writes(4)
        self.kill(2)
        time.sleep(0.15)
        self.kill(1)
        self.is_loaded = False
        for thread in threads:
            thread.join()
        shards = [
            {"name": shard, "tenant": tenant, "audit_key": keys[shard], "decisions": self.decisions[tenant]}
            for shard, tenant in tenants.items()
        ]
        recorded = {"hosts": list(self.hosts.values()), "port": PORT, "shards": shards}
        (self.folder / "recorded.json").write_text(json.dumps(recorded, indent=1))


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    for name in [name for name in os.environ if name.startswith("PORTCULLIS_")]:
        del os.environ[name]
    binary = Path(sys.argv[2]).resolve()
    newest = json.loads(subprocess.check_output([binary, "-o", "json", "version"]))["clusterVersionMax"]
    with tempfile.TemporaryDirectory() as scratch:
        for version in [*map(int, sys.argv[3:]), newest]:
            cluster = Cluster(binary, Path(scratch) / f"version-{version}", version)
            cluster.folder.mkdir()
            try:
                cluster.record()
            finally:
                for node in cluster.processes:
                    cluster.kill(node)
        for path in list(Path(scratch).rglob("*")):
            if re.fullmatch(r"LOG|LOG\.old\..*|LOCK|OPTIONS-\d+", path.name):
                path.unlink()
        archive = Path(__file__).resolve().parent / sys.argv[1] / "killed.tar.xz"
        tar = ["tar", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-cSJf", str(archive), "-C", scratch]
        subprocess.run([*tar, *sorted(os.listdir(scratch))], check=True)


main()
