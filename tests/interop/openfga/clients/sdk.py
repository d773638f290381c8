"""Makes the main calls of OpenFGA's Python SDK. Usage: sdk.py MODEL_JSON, with FGA_API_URL and FGA_API_TOKEN."""

import asyncio
import json
import os
import sys
from pathlib import Path
from unittest import TestCase

import openfga_sdk as sdk
from openfga_sdk import exceptions, sync
from openfga_sdk.client import models
from openfga_sdk.client.models.list_users_request import ClientListUsersRequest
from openfga_sdk.credentials import CredentialConfiguration, Credentials

TOKEN = os.environ.get("FGA_API_TOKEN")
PLAN, MONDAY = "document:plan", {"day": 1}
OWNER = models.ClientTuple("user:ann", "owner", PLAN)
test = TestCase()
equal = test.assertEqual


def configuration(token, **more):
    credentials = Credentials("api_token", CredentialConfiguration(api_token=token)) if token else None
    url, ca_file = os.environ["FGA_API_URL"], os.environ.get("SSL_CERT_FILE")
    return sdk.ClientConfiguration(api_url=url, credentials=credentials, ssl_ca_cert=ca_file, **more)


def views(user, **more):
    return models.ClientCheckRequest(user, "viewer", PLAN, **more)


def write_model(fga):
    model = fga.write_authorization_model(json.loads(Path(sys.argv[1]).read_text())).authorization_model_id
    equal(fga.read_latest_authorization_model().authorization_model.id, model)
    fga.set_authorization_model_id(model)
    equal(len(fga.read_authorization_model().authorization_model.type_definitions), 3)
    fga.write_assertions([models.ClientAssertion("user:ann", "viewer", PLAN, True)])
    equal(fga.read_assertions().assertions[0].tuple_key.user, "user:ann")


def write_tuples(fga):
    cat = models.ClientTuple("user:cat", "viewer", PLAN, sdk.RelationshipCondition(name="weekday"))
    bob = models.ClientTuple("user:bob", "member", "group:eng")
    fga.write_tuples([OWNER, bob, cat, models.ClientTuple("group:eng#member", "viewer", PLAN)])
    with test.assertRaises(exceptions.ValidationException) as refused:
        fga.write_tuples([OWNER])
    equal(refused.exception.parsed_exception.code, "write_failed_due_to_invalid_input")
    ignore = models.ConflictOptions(on_duplicate_writes=models.ClientWriteRequestOnDuplicateWrites.IGNORE)
    fga.write(models.ClientWriteRequest(writes=[OWNER]), {"conflict": ignore})
    first = fga.read(sdk.ReadRequestTupleKey(), {"page_size": 3})
    second = fga.read(sdk.ReadRequestTupleKey(), {"page_size": 3, "continuation_token": first.continuation_token})
    equal((len(first.tuples), len(second.tuples), second.continuation_token), (3, 1, ""))


def query(fga):
    joined = [models.ClientTuple("user:dan", "member", "group:eng")]
    checks = [views("user:bob"), views("user:cat", context=MONDAY), views("user:dan", contextual_tuples=joined)]
    checks.append(views("user:cat", context={"day": 7}))
    equal([fga.check(check).allowed for check in checks], [True, True, True, False])

    items = {"yes": ("user:ann", "owner"), "no": ("user:bob", "owner"), "error": ("user:bob", "nosuch")}
    batch = [models.ClientBatchCheckItem(*item, PLAN, correlation_id=name) for name, item in items.items()]
    results = fga.batch_check(models.ClientBatchCheckRequest(checks=batch)).result
    decisions = {result.correlation_id: "error" if result.error else result.allowed for result in results}
    equal(decisions, {"yes": True, "no": False, "error": "error"})

    documents = models.ClientListObjectsRequest("user:bob", "viewer", "document")
    equal(fga.list_objects(documents).objects, [PLAN])
    equal([result.object for result in fga.streamed_list_objects(documents)], [PLAN])
    equal(fga.list_relations(models.ClientListRelationsRequest("user:bob", ["owner", "viewer"], PLAN)), ["viewer"])
    filters = [sdk.UserTypeFilter(type="user")]
    viewers = ClientListUsersRequest(sdk.FgaObject(type="document", id="plan"), "viewer", filters, context=MONDAY)
    equal(sorted(user.object.id for user in fga.list_users(viewers).users), ["ann", "bob", "cat"])
    equal(fga.expand(models.ClientExpandRequest("owner", PLAN)).tree.root.leaf.users.users, ["user:ann"])


async def query_asynchronously(store):
    """The asynchronous client has another HTTP library."""
    async with sdk.OpenFgaClient(configuration(TOKEN, store_id=store)) as fga:
        equal((await fga.check(views("user:bob"))).allowed, True)
        documents = models.ClientListObjectsRequest("user:bob", "viewer", "document")
        equal([result.object async for result in fga.streamed_list_objects(documents)], [PLAN])


with sync.OpenFgaClient(configuration(TOKEN)) as client:
    store_id = client.create_store(sdk.CreateStoreRequest(name="python-sdk")).id
    client.set_store_id(store_id)
    equal(client.get_store().name, "python-sdk")
    test.assertIn(store_id, [store.id for store in client.list_stores().stores])
    write_model(client)
    write_tuples(client)
    query(client)
    asyncio.run(query_asynchronously(store_id))

    client.delete_tuples([OWNER])
    equal(client.check(views("user:ann", context=MONDAY)).allowed, False)
    changes = client.read_changes(models.ClientReadChangesRequest("document")).changes
    equal((len(changes), changes[-1].operation), (4, "TUPLE_OPERATION_DELETE"))

    if TOKEN:
        with sync.OpenFgaClient(configuration("wrong")) as unauthenticated:
            test.assertRaises(exceptions.UnauthorizedException, unauthenticated.list_stores)
    client.delete_store()
    test.assertRaises(exceptions.NotFoundException, client.get_store)
