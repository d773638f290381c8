"""Runs the example services against a secured cluster, and fails its nodes.

Usage: services.py PORTCULLIS RUST_SERVICE PYTHON

PYTHON is an interpreter with the packages of examples/python/requirements.txt.
"""

import http.client
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from local import TIMEOUT_S, Dev, free_ports, start, until

PORTCULLIS, RUST_SERVICE, PYTHON = map(os.path.abspath, sys.argv[1:4])
ROOT = Path(__file__).resolve().parents[2]


def build(folder):
    """Builds copies of the examples, and returns the folder and the command of each."""
    built = shutil.ignore_patterns("node_modules", "dist", "gen")
    for name in ["examples", "proto", "sdk"]:
        shutil.copytree(ROOT / name, folder / name, ignore=built)
    examples = folder / "examples"
    quiet = {f"npm_config_{name}": "false" for name in ["audit", "fund", "update_notifier"]}
    pip = [PYTHON, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    for language, command in [
        # Beside the service, the package leaves the cached environment unchanged.
        ("python", [*pip, "install", "--no-deps", "--target=.", "../../sdk/python"]),
        ("go", ["go", "build", "-o", "service", "."]),
        ("typescript", ["npm", "ci", "--silent", "--prefix", "../../sdk/typescript"]),
        ("typescript", ["npm", "ci", "--silent", "--ignore-scripts"]),
        ("typescript", ["npm", "run", "--silent", "check"]),
    ]:
        subprocess.run(command, cwd=examples / language, env=os.environ | quiet, check=True)
    return {
        examples / "rust": [RUST_SERVICE],
        examples / "go": [examples / "go/service"],
        examples / "python": [PYTHON, "service.py"],
        examples / "typescript": ["node", "service.ts"],
    }


def status(port, user):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/documents/plan", headers={"X-User": user})
        return connection.getresponse().status


def main(stack):
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    commands = build(folder)
    cluster = Dev(stack, PORTCULLIS, folder, "--secure")
    cluster.run("role create viewer --permission document#view")
    cluster.run("--tenant=system grant service:documents reader tenant:default")
    variables = {"PORTCULLIS_CA_FILE": str(cluster.ca_file), "PORTCULLIS_API_KEY": cluster.key("service:documents")}
    endpoints = cluster.variables["PORTCULLIS_ENDPOINT"]
    ports = dict(zip((example.name for example in commands), free_ports(len(commands)), strict=True))
    for example, command in commands.items():
        port = ports[example.name]
        start(stack, folder / f"{example.name}.log", *command, endpoints, port, cwd=example, **variables)
        until(f"the {example.name} service", lambda port=port: status(port, "alice") == 403)

    def expect(what, expected, user="alice", times=6):
        """Calls each service often enough to reach every node in turn."""
        for name, port in ports.items():
            statuses = [status(port, user) for _ in range(times)]
            assert statuses == [expected] * times, f"{name}, {what}: {statuses}"
        print(f"{what}: {expected} from {', '.join(ports)}")

    grant = cluster.run("grant user:alice viewer document:plan").split()[0]
    expect("after the grant", 200)
    expect("for another user", 403, "bob")
    expect("without a user", 401, "")
    # A service may refuse such a name, or escape it.
    assert all(status(port, user) in (401, 403) for port in ports.values() for user in ["alice#member", "*"])
    os.kill(cluster.nodes[0]["pid"], signal.SIGKILL)
    # A write returns once there is a leader and the dead node's lease has ended.
    cluster.run("role create other --permission document#edit")
    expect("with the first node dead", 200)
    cluster.run(f"revoke {grant}")
    expect("after the revocation", 403)
    for node in cluster.nodes[1:]:
        os.kill(node["pid"], signal.SIGKILL)
    expect("with all nodes dead", 503, times=1)


with ExitStack() as resources:
    main(resources)
