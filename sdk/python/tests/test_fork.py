"""A forked child's calls work or raise, the child can exit, and its parent is unharmed."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, os, signal, sys
from portcullis_client import AsyncClient, Client, UsageError

endpoint, tenant, before, after, forks = sys.argv[1:]
options = {"tenant": tenant, "timeout": 60, "max_decision_age": 60}
client, async_client = Client(endpoint, **options), AsyncClient(endpoint, **options)
question = ("user:alice", "view", "document:a")
loop = asyncio.new_event_loop()
for _ in range(int(forks)):
    exec(before)
    if not (child := os.fork()):
        signal.alarm(20)
        try:
            assert client.is_allowed(*question)
            assert Client(endpoint, **options).is_allowed(*question)
            assert asyncio.run(async_client.is_allowed(*question))
            print("allowed")
        except UsageError:
            print("refused")
        try:
            exec(after)
        except UsageError:
            pass
        client.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    exec(after)
    assert client.is_allowed(*question)
"""
LOOKUP = "lookup_subjects('document:a', 'view', 'user')"


@pytest.fixture
def run(documents, portcullis_node, portcullis_tenant):
    def run(before, after, forks):
        arguments = [portcullis_node.endpoint, portcullis_tenant, before, after, str(forks)]
        return subprocess.check_output([sys.executable, "-c", PROGRAM, *arguments], text=True, timeout=120).split()

    documents.write_relationships(touch=["document:a#viewer@user:alice"])
    return run


@pytest.mark.parametrize(
    ("before", "after", "forks", "result"),
    [
        # A fork that meets gRPC's shutdown deadlocks only now and then.
        ("client.is_allowed(*question)", "", 40, "allowed"),
        (f"list(client.{LOOKUP})", "", 3, "allowed"),
        ("asyncio.run(async_client.is_allowed(*question))", "", 3, "allowed"),
        ("loop.run_until_complete(async_client.is_allowed(*question))", "", 3, "allowed"),
        ("watch = client.watch(); next(watch)", "next(watch); watch.close()", 2, "refused"),
        ("watch = client.watch(); next(watch)", "", 2, "refused"),
        ("watch = async_client.watch(); loop.run_until_complete(anext(watch))", "", 2, "refused"),
    ],
)
def test_a_fork(run, before, after, forks, result):
    assert run(before, after, forks) == [result] * forks


def test_a_fork_without_grpc_s_support(run, monkeypatch):
    monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "0")
    assert run("", "", 2) == ["allowed", "refused"]
