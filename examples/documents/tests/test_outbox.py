import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Api, cli, ref, until
from documents import store
from portcullis_client import (
    Client,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
)
from sqlalchemy import text
from sqlalchemy.orm import Session

CRASH = """
import os, signal, sys
from documents.app import connect, create_app
from fastapi.testclient import TestClient
from portcullis_client import Client

url, endpoint, tenant, path, moment = sys.argv[1:]

class Crashing(Client):
    def write_relationships(self, **arguments):
        if moment == "after":
            super().write_relationships(**arguments)
        os.kill(os.getpid(), signal.SIGKILL)

app = create_app(connect(url), Crashing(endpoint, tenant=tenant))
TestClient(app).delete(f"{path}/shares/viewer?type=user&name=bob", headers={"x-user": "alice"})
"""


@pytest.fixture
def other(api, portcullis, portcullis_tenant):
    """A second instance of the application, whose client's methods a test may replace."""
    client = portcullis.for_tenant(portcullis_tenant)
    other = Api(api.engine, client)
    other.client = client
    return other


@pytest.fixture
def unreachable():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with Client(f"127.0.0.1:{closed.getsockname()[1]}", timeout=0.2) as client:
            yield client


def record(api, change, path, *arguments):
    """Commits a change without applying it."""
    with Session(api.engine) as session, session.begin():
        change(session, *ref(path).split(":"), *arguments)


def drop_lock(api):
    """Ends the connection of the worker that is in an attempt, as a failover or a timeout would."""
    workers = "pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'"
    with api.engine.connect() as connection:
        assert connection.scalars(text(f"SELECT pg_terminate_backend(pid, 60000) FROM {workers}")).all() == [True]


@pytest.mark.parametrize("moment", ["before", "after"])
def test_the_worker_finishes_an_unshare_after_a_crash(api, portcullis_node, portcullis_tenant, document, moment):
    api.share(document, "bob")
    url = api.engine.url.render_as_string()
    command = [sys.executable, "-c", CRASH, url, portcullis_node.endpoint, portcullis_tenant, document, moment]
    assert subprocess.run(command, check=False).returncode == -signal.SIGKILL
    assert (api.pending(), api.status("bob", "GET", document)) == (1, 200 if moment == "before" else 403)
    with api.http:
        until(lambda: api.pending() == 0)
    assert api.status("bob", "GET", document) == 403


def test_an_outage_allows_nothing_and_loses_nothing(api, unreachable, document):
    cut_off = Api(api.engine, unreachable)
    assert cut_off.status("alice", "GET", document) == cut_off.status("alice", "GET", "/documents") == 503
    assert cut_off.unshare(document, "bob") == 503
    created = cut_off("alice", "POST", "/folders", {"title": "Later"})
    assert created.status_code == 202
    with pytest.raises(UnavailableError):
        cut_off.sweep()
    api.sweep()
    api.create("alice", "document", folder=f"/folders/{created.json()['id']}")


@pytest.mark.parametrize("removal", ["unshare", "move", "delete"])
def test_a_removal_succeeds_only_once_it_is_in_effect(api, other, unreachable, folder, document, removal):
    api.share(folder, "bob")
    target = api.create("alice", "folder")
    remove = {
        "unshare": lambda api: api.unshare(folder, "bob"),
        "move": lambda api: api.move(document, target),
        "delete": lambda api: api.status("alice", "DELETE", document),
    }[removal]
    for write in ["replace_subjects", "write_relationships", "delete_object"]:
        setattr(other.client, write, getattr(unreachable, write))
    assert remove(other) == remove(other) == 503
    assert other.client.is_allowed("user:bob", "view", ref(document))
    assert remove(api) == 204
    assert not other.client.is_allowed("user:bob", "view", ref(document))
    assert api.pending() == 0


def test_an_object_s_changes_end_as_their_order_says(api, document):
    record(api, store.share, document, "viewer", "user:bob")
    record(api, store.unshare, document, "viewer", "user:carol")
    assert api.unshare(document, "bob") == api.share(document, "carol") == 204
    api.sweep()
    assert [api.status(user, "GET", document) for user in ["bob", "carol"]] == [403, 200]


@pytest.mark.parametrize("removal", ["unshare", "delete"])
def test_a_share_that_is_delayed_in_the_network_is_refused(api, other, portcullis, document, removal):
    delayed = []

    def time_out(**arguments):
        delayed.append(arguments)
        raise OutcomeUnknownError("no response")

    other.client.write_relationships = time_out
    assert other.share(document, "bob") == 503
    assert (api.unshare(document, "bob") if removal == "unshare" else api.status("alice", "DELETE", document)) == 204
    with pytest.raises(RefusedError) as refusal:
        portcullis.write_relationships(**delayed[0])
    assert refusal.value.reason == "PRECONDITION_FAILED"
    assert not portcullis.is_allowed("user:bob", "view", ref(document))


@pytest.mark.parametrize("stalled_call", ["replace_subjects", "write_relationships"])
def test_a_worker_that_lost_its_lock_cannot_repeat_a_share(api, other, portcullis, document, stalled_call):
    unshared = []

    def stall(*arguments, **options):
        drop_lock(api)
        unshared.append(api.unshare(document, "bob"))
        return getattr(portcullis, stalled_call)(*arguments, **options)

    setattr(other.client, stalled_call, stall)
    record(api, store.share, document, "viewer", "user:bob")
    other.sweep()
    assert unshared == [204]
    assert api.status("bob", "GET", document) == 403


def test_a_refused_share_blocks_only_the_additions_of_its_object(api, folder, document):
    record(api, store.share, document, "viewer", "robot:unknown")
    record(api, store.share, folder, "viewer", "user:bob")
    api.sweep()
    assert (api.pending(), api.status("bob", "GET", document)) == (1, 200)
    assert (api.share(document, "carol"), api.unshare(document, "carol"), api.pending()) == (503, 204, 1)


def test_an_unshare_that_is_delayed_in_the_network_is_refused(api, other, portcullis, document):
    delayed = []

    def time_out(**arguments):
        delayed.append(arguments)
        raise OutcomeUnknownError("no response")

    other.client.write_relationships = time_out
    assert other.unshare(document, "bob") == 503
    assert api.share(document, "bob") == api.unshare(document, "carol") == 204
    with pytest.raises(RefusedError):
        portcullis.write_relationships(**delayed[0])
    assert api.status("bob", "GET", document) == 200


def test_an_exhausted_quota_does_not_stop_a_removal(api, portcullis_node, portcullis_tenant, document):
    api.share(document, "bob")
    cli(portcullis_node, portcullis_tenant, "tenant", "quota", portcullis_tenant, "--relationships", "1")
    assert api.unshare(document, "bob") == api.status("alice", "DELETE", document) == 204


def test_concurrent_requests_and_workers_leave_both_stores_equal(api, other, portcullis, document):
    def toggle(number):
        instance, own = [api, other][number % 2], f"user{number}"
        for turn in range(5):
            assert instance.share(document, own) == 204
            assert (instance.share if (number + turn) % 2 else instance.unshare)(document, "contested") == 204
            assert instance.unshare(document, own) == 204
            assert instance.status(own, "GET", document) == 403

    with api.http, other.http, ThreadPoolExecutor(4) as pool:
        list(pool.map(toggle, range(4)))
    stored = [f"{ref(document)}#viewer@{each['subject']}" for each in api("alice", "GET", f"{document}/shares").json()]
    assert list(portcullis.read_relationships(resource=ref(document), relation="viewer")) == stored
    assert api.pending() == 0
