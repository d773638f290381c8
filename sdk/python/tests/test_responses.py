"""Responses that a healthy node of this release never sends."""

import asyncio
import threading

import grpc
import pytest
from portcullis_client import (
    AsyncClient,
    Check,
    Client,
    InternalError,
    NotFoundError,
    Outcome,
    OutcomeUnknownError,
    RefusedError,
    UnavailableError,
    UsageError,
)
from portcullis_client._cursors import WatchCursor
from portcullis_client.v1 import authorization_pb2 as pb
from portcullis_client.v1 import (
    credentials_pb2,
    credentials_pb2_grpc,
    lookups_pb2,
    offboarding_pb2,
    offboarding_pb2_grpc,
    reports_pb2,
    reports_pb2_grpc,
    watch_pb2,
)

CHECK = Check("user:alice", "view", "document:a")


def answer(message):
    return lambda *_: message.SerializeToString()


@pytest.mark.parametrize("decision", [0, 99])
def test_an_unknown_decision_is_an_error(connect, fake_node, decision):
    batch = pb.BatchCheckResponse(results=[{"decision": decision}])
    client = connect(
        fake_node("Authorization", Check=answer(pb.CheckResponse(decision=decision)), BatchCheck=answer(batch))
    )
    with pytest.raises(InternalError):
        client.is_allowed(*CHECK[:3])
    assert client.check_batch([CHECK])[0].outcome is Outcome.ERROR
    with pytest.raises(InternalError, match="1 results for 2"):
        client.check_batch([CHECK, CHECK])


def test_an_old_node_refuses_a_field_that_it_would_ignore(connect, fake_node):
    calls = []

    def offboard(request, _):
        calls.append(request)
        return b""

    stub = connect(fake_node("Offboarding", OffboardSubject=offboard)).stub(offboarding_pb2_grpc.OffboardingStub)
    with pytest.raises(RefusedError, match="keep_links`: upgrade all nodes first") as raised:
        stub.OffboardSubject(offboarding_pb2.OffboardSubjectRequest(keep_links=True))
    assert (raised.value.reason, calls) == ("NODE_TOO_OLD", [])
    stub.OffboardSubject(offboarding_pb2.OffboardSubjectRequest())
    assert len(calls) == 1


def test_an_old_node_refuses_such_a_field_of_a_stream(connect, fake_node):
    def report(*_):
        yield b""

    stub = connect(fake_node("Reports", ReportAccess=report)).stub(reports_pb2_grpc.ReportsStub)
    assert len(list(stub.ReportAccess(reports_pb2.ReportAccessRequest()))) == 1
    with pytest.raises(RefusedError, match="include_held_back`: upgrade all nodes first"):
        list(stub.ReportAccess(reports_pb2.ReportAccessRequest(include_held_back=True)))


def test_a_write_without_a_key_is_not_repeated(connect, fake_node, dead_endpoint):
    calls = []

    def create(request, context):
        calls.append(request)
        context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    client = connect([dead_endpoint, fake_node("Credentials", CreateApiKey=create)], timeout=60)
    with pytest.raises(OutcomeUnknownError):
        client.stub(credentials_pb2_grpc.CredentialsStub).CreateApiKey(credentials_pb2.CreateApiKeyRequest())
    assert len(calls) == 1


def test_a_lookup_that_fails_after_its_last_message_does_not_start_again(connect, fake_node):
    def one_at_a_time(request, context):
        token = lookups_pb2.ListResourcesRequest.FromString(request).page_token
        found = [{"resource": f"document:{len(token)}"}]
        following = token + "x" if len(token) < 11 else ""
        yield pb.LookupResourcesResponse(resources=found, next_page_token=following).SerializeToString()
        context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    found = connect(fake_node("Lookups", ListResources=one_at_a_time), timeout=60).lookup_resources(
        *CHECK[:2], "document"
    )
    assert [each.id for each in found] == [str(number) for number in range(12)]


def test_a_lookup_without_progress_gives_up(connect, fake_node):
    def headers_only(_, context):
        context.send_initial_metadata([("a", "b")])
        yield from ()
        context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    with pytest.raises(UnavailableError):
        connect(fake_node("Lookups", ListResources=headers_only)).lookup_resources(*CHECK[:2], "document")


def test_a_watch_leaves_a_node_that_answers_pings_but_sends_nothing(connect, fake_node, monkeypatch):
    def one_checkpoint(request, context):
        if watch_pb2.WatchRequest.FromString(request).since == "second":
            context.abort(grpc.StatusCode.NOT_FOUND, "resumed")
        yield watch_pb2.WatchPart(response={"position": {"token": "second"}}).SerializeToString()
        cancelled = threading.Event()
        if context.add_callback(cancelled.set):
            cancelled.wait()

    monkeypatch.setattr(WatchCursor, "silence_max", 0.05)
    with pytest.raises(NotFoundError, match="resumed"):
        connect(fake_node("Watch", WatchInParts=one_checkpoint), timeout=60).watch("first")


def test_closing_the_client_leaves_the_outcome_of_a_running_write_unknown(fake_node):
    def close_client(*_):
        client.close()
        return b""

    client = Client(fake_node("Grants", RevokeGrants=close_client))
    with pytest.raises(OutcomeUnknownError, match="closed"):
        client.revoke("g")
    with pytest.raises(UsageError, match="closed"):
        client.revoke("g")


def test_closing_an_async_client_leaves_the_outcome_of_a_running_write_unknown(fake_node):
    async def main():
        def close_client(*_):
            asyncio.run_coroutine_threadsafe(client.close(), loop).result()
            return b""

        loop, client = asyncio.get_running_loop(), AsyncClient(fake_node("Grants", RevokeGrants=close_client))
        with pytest.raises(OutcomeUnknownError, match="closed"):
            await client.revoke("g")

    asyncio.run(main())
