"""What the shared scenarios do not cover, against a real node."""

import asyncio
import pickle
import threading
from datetime import UTC, datetime, timedelta

import pytest
from portcullis_client import (
    Check,
    NotFoundError,
    Outcome,
    RefusedError,
    UsageError,
    object_ref,
)
from portcullis_client.v1 import authorization_pb2, common_pb2, relationships_pb2
from portcullis_client.v1.authorization_pb2_grpc import AuthorizationStub
from portcullis_client.v1.relationships_pb2_grpc import RelationshipsStub

CONDITIONAL = 'document:b#viewer@user:alice[before:{"end":"2100-01-01T00:00:00Z"}]'


def test_only_an_allow_is_true(client):
    client.write_relationships(touch=["document:a#viewer@user:alice", CONDITIONAL])
    checks = [Check("user:alice", "view", f"document:{id}") for id in "acb"] + [Check("user:alice", "x", "document:a")]
    decisions = client.check_batch(checks)
    assert [each.outcome for each in decisions] == list(Outcome)
    assert [bool(each) for each in decisions] == [bool(each) for each in Outcome] == [True, False, False, False]
    assert client.is_allowed("user:alice", "view", "document:b", context={"at": datetime.now(UTC)})


def test_lookups_leave_out_conditional_results_and_unescape(client):
    client.write_relationships(touch=[f"{object_ref('document', 'a #1')}#viewer@user:alice", CONDITIONAL])
    assert [each.id for each in client.lookup_resources("user:alice", "view", "document")] == ["a #1"]
    assert client.lookup_subjects("document:b", "view", "user") == []


def test_write_options_and_consistency_reach_the_node(client, documents):
    first = client.write_relationships(touch=["document:a#viewer@user:alice"]).position.token
    client.delete_relationships(resource="document:a", reason="cleanup", metadata={"ticket": 7})
    commit = next(each for each in documents.watch(first) if not each.is_checkpoint)
    assert (commit.reason, commit.metadata) == ("cleanup", '{"ticket":7}')
    past = common_pb2.Consistency(at_exact=first)
    assert client.check("user:alice", "view", "document:a", consistency=past)
    assert client.read_relationships(resource="document:a", consistency=past) == ["document:a#viewer@user:alice"]
    with pytest.raises(RefusedError) as refused:
        client.revoke("g", preconditions=[common_pb2.Precondition(role="none", expectation="EXPECTATION_EXISTS")])
    assert refused.value.reason == "PRECONDITION_FAILED"


def test_a_guard_decides_its_write(client):
    client.write_relationships(touch=[CONDITIONAL])
    share = ["document:b#viewer@user:bob"]
    alice = Check("user:alice", "view", "document:b")
    with pytest.raises(RefusedError, match="is conditional"):
        client.write_relationships(touch=share, only_if=alice)
    for malformed in [None, [], "user:alice view document:b", alice._replace(resource="document:b#view@user:x {")]:
        with pytest.raises(UsageError):
            client.write_relationships(touch=share, only_if=malformed)
    assert not client.is_allowed("user:bob", "view", "document:b")
    client.write_relationships(touch=share, only_if=[alice._replace(context={"at": datetime.now(UTC)})])
    assert client.is_allowed("user:bob", "view", "document:b")


def test_a_grant_has_the_given_period(client):
    client.create_role("reader", ["document#view"])
    start = datetime(2090, 1, 1, tzinfo=UTC)
    grant = client.grant("user:alice", "reader", "document:a", id="g", start=start, duration=timedelta(days=2))
    assert (grant.id, grant.end.ToDatetime(UTC)) == ("g", start + timedelta(days=2))


def test_stubs_stream_in_the_tenant_of_the_client(client):
    relationships = client.stub(RelationshipsStub)
    imported = [f"document:{id}#viewer@user:alice" for id in "ab"]
    requests = [relationships_pb2.LoadRelationshipsRequest(relationships=[each]) for each in imported]
    assert relationships.LoadRelationships(iter(requests))[-1].written == 2
    export = relationships_pb2.ExportRelationshipsRequest()
    assert [each for page in relationships.ExportRelationships(export) for each in page.relationships] == imported
    assert export.tenant == ""
    item = authorization_pb2.CheckItem(subject="user:alice", permission="view", resource="document:a")
    responses = client.stub(AuthorizationStub).StreamCheck([authorization_pb2.StreamCheckRequest(item=item)] * 2)
    assert [each.result.decision for each in responses] == [authorization_pb2.DECISION_ALLOW] * 2
    with pytest.raises(NotFoundError):
        relationships.ExportRelationships(relationships_pb2.ExportRelationshipsRequest(tenant="none"))


def test_errors_and_messages_can_be_pickled(portcullis):
    with pytest.raises(NotFoundError) as missing:
        portcullis.revoke("none")
    assert pickle.loads(pickle.dumps(missing.value)).reason == "GRANT_NOT_FOUND"
    assert pickle.loads(pickle.dumps(common_pb2.Role(id="a"))).id == "a"


def test_a_name_is_resolved_and_proxies_are_not_used(connect, portcullis_node, dead_endpoint, monkeypatch):
    monkeypatch.setenv("grpc_proxy", f"http://{dead_endpoint}")
    monkeypatch.setenv("no_grpc_proxy", "")
    assert (
        connect(portcullis_node.endpoint.replace("127.0.0.1", "localhost")).read_relationships(relation="member") == []
    )


def test_a_forgotten_await_is_an_error(portcullis_async):
    with pytest.raises(TypeError, match="await"):
        bool(portcullis_async.is_allowed("user:alice", "view", "document:a"))


def test_an_async_client_works_in_several_loops(documents, portcullis_async):
    async def in_a_task():
        return await asyncio.create_task(portcullis_async.is_allowed("user:alice", "view", "document:a"))

    assert [asyncio.run(in_a_task()) for _ in range(3)] == [False] * 3


def test_closing_ends_a_watch(portcullis):
    watch = portcullis.watch()
    next(watch)
    threading.Thread(target=portcullis.close).start()
    with pytest.raises(UsageError, match="closed"):
        list(watch)


def test_an_async_watch_ends_by_cancelling_and_by_closing(portcullis_async):
    async def follow(opened):
        async for _ in portcullis_async.watch():
            opened.release()

    async def main():
        opened = asyncio.Semaphore(0)
        cancelled, closed = [asyncio.create_task(follow(opened)) for _ in range(2)]
        await opened.acquire()
        await opened.acquire()
        cancelled.cancel()
        await asyncio.wait([cancelled])
        assert cancelled.cancelled()
        await portcullis_async.close()
        with pytest.raises(UsageError, match="closed"):
            await closed

    asyncio.run(main())


def test_none_does_not_widen_a_read(client):
    with pytest.raises(UsageError, match="`subject` is `None`"):
        client.read_relationships(resource_type="document", subject=None)
    with pytest.raises(UsageError, match="`within` is `None`"):
        client.lookup_resources("user:alice", "view", "document", within=None)
