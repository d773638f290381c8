"""Wrong input is refused before anything is sent."""

import enum
from datetime import UTC, datetime
from uuid import UUID

import pytest
from portcullis_client import Client, UsageError, object_ref
from portcullis_client._security import bearer
from portcullis_client.v1 import relationships_pb2
from portcullis_client.v1.relationships_pb2_grpc import RelationshipsStub


@pytest.mark.parametrize(
    "endpoints", [[], "", "127.0.0.1", "127.0.0.1:0", "http://127.0.0.1:1", "::1:1", "127.0.0.1:1,"]
)
def test_wrong_endpoints(endpoints):
    with pytest.raises(UsageError, match="endpoint"):
        Client(endpoints)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"api_key": "secret"}, "needs TLS"),
        ({"api_key": ""}, "needs TLS"),
        ({"token": str}, "needs TLS"),
        ({"key_file": __file__}, "needs TLS"),
        ({"server_name": "node"}, "needs TLS"),
        ({"ca_file": __file__}, "PEM"),
        ({"ca_file": ""}, "PEM"),
        ({"ca_file": __file__, "api_key": "a b"}, "invalid characters"),
        ({"ca_file": __file__, "token": "secret"}, "function"),
        ({"ca_file": __file__, "token": str, "api_key": "secret"}, "either"),
        ({"tenant": ""}, "empty"),
        ({"timeout": 0}, "positive"),
        ({"timeout": "5"}, "positive"),
        ({"removal_timeout": 1}, "shorter"),
        ({"max_decision_age": float("nan")}, "positive"),
    ],
)
def test_wrong_options(dead_endpoint, options, message):
    with pytest.raises(UsageError, match=message) as refused:
        Client(dead_endpoint, **options)
    assert "secret" not in str(refused.value)


def test_a_key_may_end_with_a_newline():
    assert bearer("key\r\n") == "Bearer key"


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.delete_relationships(resource="document:"),
        lambda client: client.delete_relationships(resource_type="document", subject=""),
        lambda client: client.delete_relationships(resource="document:a", subject=None),
        lambda client: client.delete_relationships(resource="document:a", subject=0),
        lambda client: client.delete_relationships(resource="document:a", relation=None),
        lambda client: client.delete_relationships(resource=None, relation="viewer"),
        lambda client: client.delete_relationships(resource_type=None, relation="viewer"),
        lambda client: client.delete_relationships(resource="document:a", resource_type="folder"),
        lambda client: client.write_schema(None),
        lambda client: client.replace_subjects("document:a", "viewer", ""),
        lambda client: client.write_relationships(touch="document:a#viewer@user:alice"),
        lambda client: client.lookup_resources("user:alice", "view", "document", within=""),
        lambda client: client.check("user:alice", "view", "document:a", context={"a": object()}),
        lambda client: client.grant("user:alice", "r", "document:a", end=datetime.fromisoformat("2090-01-01")),
        lambda client: client.grant("user:alice", "r", "document:a", end=datetime.now(UTC), duration=1),
        lambda client: client.grant("user:alice", "r", "document:a", id=""),
        lambda client: client.check("user:alice", "view", "document:a", relationships=None),
        lambda client: client.lookup_subjects("document:a", "view", "user", relationships=""),
        lambda client: client.revoke("g", idempotency_key=""),
        lambda client: client.watch(""),
        lambda client: client.for_tenant(""),
    ],
)
def test_wrong_arguments(connect, dead_endpoint, call):
    with pytest.raises(UsageError):
        call(connect(dead_endpoint))


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("ReadRelationships", relationships_pb2.ReadRelationshipsRequest()),
        ("ExportRelationships", relationships_pb2.ExportRelationshipsRequest()),
        ("LoadRelationships", [relationships_pb2.LoadRelationshipsRequest()]),
    ],
)
def test_a_credential_in_metadata_needs_tls(client, method, message):
    with pytest.raises(UsageError, match="TLS"):
        getattr(client.stub(RelationshipsStub), method)(message, metadata=[("authorization", "Bearer secret")])


def test_a_misspelt_write_option(connect, dead_endpoint):
    with pytest.raises(TypeError, match="duraton"):
        connect(dead_endpoint).grant("user:alice", "r", "document:a", duraton=60)


@pytest.mark.parametrize("id", [None, True, 1.0, b"a", "\ud800"])
def test_values_that_are_not_ids(id):
    with pytest.raises(UsageError):
        object_ref("user", id)


def test_numbers_and_uuids_are_ids():
    text, number = enum.Enum("Text", {"A": "a"}, type=str), enum.Enum("Number", {"A": 1}, type=int)
    assert [object_ref("user", id) for id in [0, text.A, number.A]] == ["user:0", "user:a", "user:1"]
    assert object_ref("user", UUID(int=1)) == "user:00000000-0000-0000-0000-000000000001"
