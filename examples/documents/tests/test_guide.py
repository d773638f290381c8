"""Runs the commands of the guide in a copy of the checkout. Only the addresses differ."""

import os
import re
import shutil
import signal
import subprocess

from conftest import EXAMPLE

CHECKOUT = EXAMPLE.parents[1]
BASH = ["bash", "-euo", "pipefail", "-c"]


def test_the_guide_s_commands_print_what_it_says(postgres, portcullis_node, portcullis_tenant, tmp_path):
    guide = (CHECKOUT / "docs/integrate/application.md").read_text()
    start, requests = re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)
    for folder in ["examples/documents", "sdk/python", "proto"]:
        shutil.copytree(CHECKOUT / folder, tmp_path / folder, ignore=shutil.ignore_patterns(".venv"))
    shutil.copy(CHECKOUT / "LICENSE", tmp_path)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/portcullis").symlink_to(os.environ["PORTCULLIS_BIN"])
    variables = {key: value for key, value in os.environ.items() if not key.startswith(("PORTCULLIS_", "PYTHONPATH"))}
    variables |= {
        "PATH": os.pathsep.join([str(tmp_path / "bin"), str(postgres.programs), os.environ["PATH"]]),
        "PGHOST": postgres.home,
        "PGUSER": "postgres",
        "PORTCULLIS_ENDPOINT": portcullis_node.endpoint,
        "PORTCULLIS_TENANT": portcullis_tenant,
        "UVICORN_PORT": "0",
        "no_proxy": f"127.0.0.1,{os.environ.get('no_proxy', '')}",
    }
    options = {"cwd": tmp_path, "env": variables, "text": True, "stdout": subprocess.PIPE}
    with subprocess.Popen([*BASH, start], stderr=subprocess.STDOUT, start_new_session=True, **options) as server:
        try:
            for line in server.stdout:
                print(line, end="")
                if address := re.search(r"Uvicorn running on http://(\S+)", line):
                    break
            assert address, "the application did not start"
            printed = subprocess.run([*BASH, requests.replace("localhost:8000", address[1])], check=True, **options)
        finally:
            os.killpg(server.pid, signal.SIGKILL)
    expected = re.findall(r"^# (.*)", requests, re.MULTILINE)
    assert re.sub("[0-9a-f]{32}", "…", printed.stdout).splitlines()[-len(expected) :] == expected
