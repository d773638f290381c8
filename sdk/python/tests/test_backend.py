"""Pages, roles and access requests."""

from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from portcullis_client import (
    Client,
    Error,
    NotFoundError,
    Page,
    RefusedError,
    UsageError,
)
from portcullis_client.v1.access_requests_pb2 import AccessRequest
from portcullis_client.v1.authorization_pb2 import LookupResourcesResponse
from portcullis_client.v1.entitlements_pb2 import CreateEntitlementRequest
from portcullis_client.v1.entitlements_pb2_grpc import EntitlementsStub
from portcullis_client.v1.lookups_pb2 import ListResourcesRequest

LOOKUP = ("user:ann", "view", "document")


def test_pages_span_messages_and_have_every_result_once(client: Any) -> None:
    documents = [f"document:{number:03}" for number in range(700)]
    client.write_relationships(touch=[f"{each}#viewer@user:ann" for each in documents])
    token = None
    for start in (0, 300, 600):
        page = client.lookup_resources_page(*LOOKUP, page_size=300, page_token=token)
        assert [each.resource for each in page.items] == documents[start : start + 300]
        token = page.next_page_token
    assert token is None
    assert client.lookup_resources_page("user:bob", "view", "document", page_size=1) == Page([], None)
    for wrong in [{"page_size": 0}, {"page_size": 1, "page_token": ""}, {"page_size": 1, "within": None}]:
        with pytest.raises(UsageError):
            client.lookup_resources_page(*LOOKUP, **wrong)


@pytest.mark.parametrize("size", [1, 2, 3])
def test_pages_of_subjects_end_with_the_wildcard(client: Any, size: int) -> None:
    subjects = ["user:ann", "user:bob", "user:*"]
    client.write_relationships(touch=[f"document:a#viewer@{each}" for each in subjects])
    pages = [client.lookup_subjects_page("document:a", "view", "user", page_size=size)]
    while token := pages[-1].next_page_token:
        pages.append(client.lookup_subjects_page("document:a", "view", "user", page_size=size, page_token=token))
    assert [each.subject for page in pages for each in page.items] == subjects


def test_a_resumed_page_asks_only_for_the_rest(connect: Any, fake_node: Any) -> None:
    def one_at_a_time(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
        size = ListResourcesRequest.FromString(request).page_size
        yield LookupResourcesResponse(
            resources=[{"resource": f"document:{size}"}], next_page_token="more"
        ).SerializeToString()
        context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    client = connect(fake_node("Lookups", ListResources=one_at_a_time), timeout=60)
    assert [each.id for each in client.lookup_resources_page(*LOOKUP, page_size=3).items] == ["3", "2", "1"]


def test_a_lookup_is_strict_once_there_is_a_schema(connect: Any, portcullis_node: Any, portcullis_tenant: str) -> None:
    client = connect(portcullis_node.endpoint, tenant=portcullis_tenant)
    client.create_role("viewer", ["document#view"])
    client.grant("user:ann", "viewer", "document:a")
    assert [each.id for each in client.lookup_resources(*LOOKUP)] == ["a"]
    assert [each.id for each in client.lookup_subjects("document:a", "view", "user")] == ["ann"]
    with pytest.raises(RefusedError, match="no schema"):
        client.lookup_resources(*LOOKUP, strict=True)
    client.write_schema("definition user {} definition document { permission view = nil }")
    with pytest.raises(RefusedError, match="usr"):
        client.lookup_resources("usr:ann", "view", "document")


def test_an_update_keeps_inherited_roles_unless_they_are_given(client: Any) -> None:
    client.create_role("base", ["document#view"])
    client.create_role("custom/a", ["document#edit"], inherits=["base"])
    updated = client.update_role("custom/a", ["document#share"])
    assert (updated.permissions, updated.inherits) == (["document#share"], ["base"])
    assert client.update_role("custom/a", [], inherits=[]).inherits == []
    client.delete_role("custom/a")
    with pytest.raises(NotFoundError):
        client.update_role("custom/a", [])


def test_access_is_requested_and_reviewed(portcullis: Client) -> None:
    portcullis.create_role("support", ["org#view"])
    steps = [{"alternatives": [{"approvals": 1, "reviewers": ["user:lena"]}]}]
    entitlement = {"id": "help", "role": "support", "scope": "org:a", "who": ["user:sam"], "steps": steps}
    EntitlementsStub(portcullis.channel).CreateEntitlement(CreateEntitlementRequest(entitlement=entitlement))
    sam = portcullis.acting_for("user:sam")
    lena = sam.acting_for("user:lena")
    assert lena.deny_request(sam.request_access("help").id, reason="no").state == AccessRequest.STATE_DENIED

    request = sam.request_access("help", scope="org:a", duration=600, ticket="T-1")
    [shown] = lena.requests_to_review()
    assert (shown.request.id, shown.request.ticket, shown.request.duration.seconds) == (request.id, "T-1", 600)
    portcullis.update_role("support", ["org#view", "org#edit"])
    with pytest.raises(Error) as changed:
        lena.approve_request(request.id, shown.permissions_digest)
    assert changed.value.reason == "PERMISSIONS_CHANGED"
    assert not portcullis.is_allowed("user:sam", "view", "org:a")
    approved = lena.approve_request(request.id, lena.get_request(request.id).permissions_digest, duration=300)
    assert approved.duration.seconds == 300
    assert portcullis.is_allowed("user:sam", "view", "org:a")
    for unset in ("", None):
        with pytest.raises(UsageError):
            portcullis.acting_for(unset)
        with pytest.raises(UsageError):
            sam.request_access("help", scope=unset)
