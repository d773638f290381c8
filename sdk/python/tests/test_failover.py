"""The schedule of attempts, on a simulated clock."""

import importlib
import pkgutil

import grpc
import pytest
from portcullis_client import (
    Client,
    DecisionTooOldError,
    OutcomeUnknownError,
    UnavailableError,
    v1,
)
from portcullis_client._failover import Call
from portcullis_client._failure import Failure
from portcullis_client._methods import method_at

TIMED_OUT = Failure.parse(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded", {})
UNSENT = Failure.parse(grpc.StatusCode.UNAVAILABLE, "failed to connect to all addresses", {})


@pytest.fixture
def settings():
    return Client("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3")._settings


def call_of(settings, name, now=0):
    return Call(settings, method_at(f"/portcullis.v1.{name}"), "", now)


def test_a_slow_check_is_hedged_and_its_node_avoided(settings):
    call = call_of(settings, "Authorization/Check")
    slow = call.start_if_due(0)
    assert (slow.timeout, call.wait(0), call.start_if_due(0.019)) == (2.5, 0.02, None)
    call.succeed(call.start_if_due(0.02), {}, 0.021)
    assert call_of(settings, "Authorization/Check", 1).start_if_due(1).node is not slow.node
    assert call_of(settings, "Authorization/Check", 3).start_if_due(3).node is slow.node


def test_hedges_are_limited(settings):
    calls = [call_of(settings, "Authorization/Check") for _ in range(150)]
    assert all(call.start_if_due(0) for call in calls)
    assert sum(call.start_if_due(0.02) is not None for call in calls) == 100


def test_age_counts_from_the_attempt(settings):
    call = call_of(settings, "Authorization/Check")
    with pytest.raises(DecisionTooOldError):
        call.succeed(call.start_if_due(0), {}, 5.1)


@pytest.mark.parametrize(
    ("name", "failure", "error", "timeout"),
    [
        ("Schemas/ReadSchema", TIMED_OUT, UnavailableError, 5),
        ("Grants/CreateGrant", TIMED_OUT, OutcomeUnknownError, 5),
        ("Grants/RevokeGrants", TIMED_OUT, OutcomeUnknownError, 20),
        ("Relationships/DeleteObject", TIMED_OUT, OutcomeUnknownError, 20),
        ("Grants/RevokeGrants", UNSENT, UnavailableError, 5),
    ],
)
def test_how_long_a_call_is_repeated(settings, name, failure, error, timeout):
    call, now = call_of(settings, name), 0
    with pytest.raises(UnavailableError) as raised:
        while True:
            now += call.wait(now) + 1e-9
            attempt = call.start_if_due(now)
            assert call.wait(now) is None and attempt.timeout <= 2.5
            now += attempt.timeout if failure is TIMED_OUT else 0
            call.fail(attempt, failure, now)
    assert type(raised.value) is error and timeout - 1 <= now <= timeout


def test_a_retry_goes_to_the_named_leader(settings):
    call = call_of(settings, "Grants/CreateGrant")
    call.fail(call.start_if_due(0), Failure(UnavailableError("", "NO_LEADER"), {"portcullis-leader": "127.0.0.1:3"}), 0)
    assert call.start_if_due(0).node.address.port == 3


def test_an_unreachable_address_is_logged_once_for_each_outage(settings, caplog):
    def attempt_at(now, failure=None):
        call = call_of(settings, "Schemas/ReadSchema", now)
        attempt = call.start_if_due(now)
        assert attempt.node.address.port == 1
        if failure:
            call.fail(attempt, failure, now)
        else:
            call.succeed(attempt, {}, now)
        return len(caplog.messages)

    outcomes = [TIMED_OUT, UNSENT, UNSENT, None, UNSENT]
    assert [attempt_at(100 * index, each) for index, each in enumerate(outcomes)] == [0, 1, 1, 1, 2]
    assert caplog.messages[0] == f"cannot reach the Portcullis node at 127.0.0.1:1: {UNSENT.error}"


def test_each_address_of_a_name_is_a_node():
    settings = Client("localhost:1")._settings
    cluster, [name] = settings.cluster, settings.cluster.endpoints
    cluster.set_addresses(name, ["127.0.0.1", "127.0.0.2", "127.0.0.1"])
    _, kept = cluster.nodes
    target, options = settings.channel_arguments(kept)
    assert (target, dict(options)["grpc.default_authority"]) == ("ipv4:127.0.0.2:1", "localhost:1")
    cluster.set_addresses(name, ["127.0.0.2", "127.0.0.3"])
    assert cluster.nodes[0] is kept
    cluster.set_addresses(name, ["::1", "127.0.0.1"])
    assert [node.address for node in cluster.nodes] == [name]


def test_every_method_has_a_shape_that_the_channel_supports():
    names = [module.name for module in pkgutil.iter_modules(v1.__path__) if module.name.endswith("_pb2")]
    for name in names:
        for service in importlib.import_module(f"{v1.__name__}.{name}").DESCRIPTOR.services_by_name.values():
            for method in service.methods:
                assert method.server_streaming or not method.client_streaming
                assert method_at(f"/{service.full_name}/{method.name}").response_class
