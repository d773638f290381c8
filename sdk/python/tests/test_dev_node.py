import os
import socket
import subprocess
import sys
import time

import pytest
from portcullis_client.testing import DevNode


def is_listening(endpoint):
    host, port = endpoint.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def test_each_test_has_a_tenant_and_nothing_remains(pytester, monkeypatch):
    scratch = pytester.mkdir("scratch")
    monkeypatch.setenv("TMPDIR", str(scratch))
    monkeypatch.setenv("PORTCULLIS_CA_FILE", "missing")
    pytester.makepyfile("""
        import pathlib, pytest

        @pytest.mark.parametrize("again", [0, 1])
        def test(portcullis, portcullis_node, again):
            pathlib.Path("endpoint").write_text(portcullis_node.endpoint)
            portcullis.create_role("viewer", ["document#view"])
    """)
    pytester.runpytest_subprocess().assert_outcomes(passed=2)
    assert not is_listening((pytester.path / "endpoint").read_text())
    assert not list(scratch.iterdir())


def test_the_node_stops_if_the_test_run_is_killed(tmp_path):
    script = (
        "from portcullis_client.testing import DevNode; node = DevNode(); print(node.endpoint, flush=True); input()"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", script], env=os.environ | {"TMPDIR": str(tmp_path)}, **pipes) as run:
        endpoint = run.stdout.readline().strip()
        assert is_listening(endpoint)
        run.kill()
    deadline = time.monotonic() + 120
    while is_listening(endpoint):
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_missing_or_failing_binary_is_reported(tmp_path):
    binary = tmp_path / "portcullis"
    with pytest.raises(FileNotFoundError, match="PORTCULLIS_BIN"):
        DevNode(binary)
    binary.write_text("#!/bin/sh\necho no space left\n")
    binary.chmod(0o755)
    with pytest.raises(RuntimeError, match="no space left"):
        DevNode(binary)
