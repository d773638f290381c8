"""Starts servers on loopback for the length of a suite."""

import json
import os
import re
import socket
import subprocess
import textwrap
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

TIMEOUT_S = 180


def until(what: str, look: Callable[[], Any]) -> Any:
    """Returns the first true result of `look`, which may fail meanwhile."""
    deadline, last = time.monotonic() + TIMEOUT_S, None
    while time.monotonic() < deadline:
        try:
            if last := look():
                return last
        except (AssertionError, OSError, ValueError) as error:
            last = error
        time.sleep(0.2)
    raise AssertionError(f"timed out waiting for {what}: {last}")


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def environment(**variables: str) -> dict[str, str]:
    """Returns this process's environment without proxies and without the settings of a real cluster."""
    kept = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    return {name: value for name, value in kept.items() if not name.startswith(("PORTCULLIS_", "KUBE"))} | variables


def start(stack: ExitStack, log: Path, *command: object, cwd: Path | None = None, **variables: str) -> subprocess.Popen:
    """Starts a program that is stopped when `stack` closes. If that is because of an error, the end of its log is shown."""
    output = stack.enter_context(log.open("wb"))
    words = [str(word) for word in command]
    process = subprocess.Popen(words, stdout=output, stderr=output, cwd=cwd or log.parent, env=environment(**variables))

    def stop(error: type[BaseException] | None, *_: object) -> None:
        process.terminate()
        try:
            process.wait(timeout=20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        if error:
            print(f"-- the end of {log.name}:\n{log.read_text(errors='replace')[-1500:]}")

    stack.push(stop)
    return process


def shell_blocks(page: str) -> list[str]:
    """Returns the `sh` blocks of a page, whose path starts at the root of the repository."""
    text = (Path(__file__).resolve().parents[2] / page).read_text()
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?\n) *```", text, re.DOTALL)]


def replaced(script: str, changes: dict[str, str]) -> str:
    """Replaces parts of a script. Each must occur, so that a changed page cannot lead a test to a server of others."""
    for old, new in changes.items():
        assert old in script, f"`{old}` is missing from: {script}"
        script = script.replace(old, new)
    return script


def run_script(script: str, folder: Path, programs: dict[str, Path], **variables: str) -> str:
    """Runs a script with `folder` as its home and `programs` on its path, and returns its output. No command may fail."""
    links = folder / "bin"
    links.mkdir(exist_ok=True)
    for name, program in programs.items():
        (links / name).unlink(missing_ok=True)
        (links / name).symlink_to(program)
    kept = {name: value for name, value in environment().items() if not name.startswith(("FGA_", "ZED_"))}
    kept |= {"HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "PATH": f"{links}:{kept['PATH']}", "NO_COLOR": "1"}
    options = {"cwd": folder, "env": kept | variables, "stdin": subprocess.DEVNULL, "timeout": TIMEOUT_S}
    words = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


class Dev:
    """A cluster of `portcullis dev`."""

    def __init__(self, stack: ExitStack, binary: str, folder: Path, *flags: str, **settings: str) -> None:
        ready, data = folder / "ready.json", folder / "cluster"
        options = ["--base-port=0", f"--data-dir={data}", f"--ready-file={ready}"]
        self.binary = binary
        self.process = start(stack, folder / "portcullis.log", binary, "dev", *options, *flags, **settings)
        self.nodes = until("the cluster", lambda: json.loads(ready.read_text()))["nodes"]
        self.ca_file = data / "node-1/tls/ca.crt"
        self.variables = {"PORTCULLIS_ENDPOINT": ",".join(node["client"] for node in self.nodes)}
        if "--secure" in flags:
            self.variables["PORTCULLIS_CA_FILE"] = str(self.ca_file)
            self.variables["PORTCULLIS_API_KEY_FILE"] = str(data / "admin.key")

    def run(self, line: str, *more: str, by: str | None = None) -> str:
        """Runs a command as the administrator, or with a key of `by`. `line` is split at spaces, and `more` is not."""
        variables = environment(**self.variables)
        if by:
            del variables["PORTCULLIS_API_KEY_FILE"]
            variables["PORTCULLIS_API_KEY"] = self.key(by)
        words = [self.binary, "--timeout=60s", *line.split(), *more]
        done = subprocess.run(words, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout

    def key(self, subject: str) -> str:
        """Creates an API key."""
        return json.loads(self.run(f"key create {subject} -o json"))["key"]
