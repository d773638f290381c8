from typing import Annotated

import pytest
from fastapi import Depends, FastAPI, Header
from fastapi.testclient import TestClient
from portcullis_client import AsyncClient, UsageError
from portcullis_client.fastapi import Guard


def current_user(x_user: Annotated[str | None, Header()] = None):
    return x_user


def number(id: int):
    return id


def service(client):
    guard, app = Guard(client, current_user), FastAPI()
    for path, dependency in [
        ("/documents/{id}", guard.require("view", "document")),
        ("/numbers/{id}", guard.require("view", "document", number)),
        ("/timed/{id}", guard.require("view", "document", context=lambda: {"at": "2030-01-01T00:00:00Z"})),
        ("/contextual/{id}", guard.require("view", "document", relationships=lambda: ["document:c#viewer@user:bob"])),
        ("/misspelt/{id}", guard.require("veiw", "document")),
        ("/misnamed/{name}", guard.require("view", "document")),
    ]:
        app.get(path, dependencies=[Depends(dependency)])(lambda: "contents")
    return lambda path, user: TestClient(app).get(path, headers={} if user is None else {"X-User": user}).status_code


@pytest.mark.parametrize("kind", ["blocking", "async", "dependency"])
def test_statuses(documents, portcullis_async, kind):
    conditional = 'document:b#viewer@user:alice[before:{"end":"2100-01-01T00:00:00Z"}]'
    documents.write_relationships(
        touch=["document:a%231#viewer@user:alice", "document:7#viewer@user:alice", conditional]
    )
    get = service({"blocking": documents, "async": portcullis_async, "dependency": lambda: documents}[kind])
    for path, user, status in [
        ("/documents/a%231", "alice", 200),
        ("/documents/a%231", None, 401),
        ("/documents/a%231", "", 401),
        ("/documents/a%231", "bob", 403),
        ("/documents/a%231", "*", 403),
        ("/documents/a%231", "alice#member", 403),
        ("/documents/" + "a" * 2000, "alice", 403),
        ("/documents/b", "alice", 403),
        ("/timed/b", "alice", 200),
        ("/numbers/007", "alice", 200),
        ("/numbers/x", None, 401),
        ("/numbers/x", "alice", 422),
        ("/misspelt/7", "alice", 500),
        ("/contextual/c", "bob", 200),
        ("/contextual/c", "carol", 403),
    ]:
        assert get(path, user) == status, (path, user)
    with pytest.raises(UsageError, match="no path parameter `id`"):
        get("/misnamed/7", "alice")


def test_no_node(dead_endpoint):
    assert service(AsyncClient(dead_endpoint, timeout=0.1))("/documents/a", "alice") == 503
