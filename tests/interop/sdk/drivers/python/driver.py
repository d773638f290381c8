"""The driver of both Python clients: `driver.py [--async]`. See ../../README.md."""

import asyncio
import inspect
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing

import portcullis_client as sdk
from portcullis_client.v1.schemas_pb2 import ReadSchemaRequest
from portcullis_client.v1.schemas_pb2_grpc import SchemasStub
from portcullis_client.v1.webhooks_pb2 import (
    CreateWebhookRequest,
    RotateWebhookSecretRequest,
)
from portcullis_client.v1.webhooks_pb2_grpc import WebhooksStub

KINDS = {
    sdk.UsageError: "usage",
    sdk.DecisionTooOldError: "too_old",
    sdk.UnavailableError: "unavailable",
    sdk.InvalidError: "invalid",
    sdk.NotFoundError: "not_found",
    sdk.AlreadyExistsError: "already_exists",
    sdk.RefusedError: "refused",
    sdk.ResourceExhaustedError: "resource_exhausted",
    sdk.InternalError: "internal",
}


async def result(value):
    return await value if inspect.isawaitable(value) else value


async def each(values):
    if inspect.isasyncgen(values):
        async with aclosing(values):
            async for value in values:
                yield value
    else:
        for value in values:
            yield value


def decision(found):
    return {
        "decision": found.outcome.value,
        "missing": found.missing,
        "reason": found.error.reason if found.error else "",
    }


def change(found):
    texts = {
        "relationship_touched": f"touch {found.relationship_touched}",
        "relationship_deleted": f"delete {found.relationship_deleted}",
        "grant": f"grant {found.grant.id}",
    }
    return texts.get(found.WhichOneof("change"), "other")


def selection(resource_id=None, **fields):
    if resource_id is not None:
        fields["resource"] = f"{fields.pop('resource_type')}:{resource_id}"
    return fields


class Driver:
    """Has a method for each operation."""

    def __init__(self, client_class):
        self.client_class, self.client = client_class, None

    async def connect(self, token=None, **options):
        await self.close()
        self.client = self.client_class(token=token and (lambda: token), **options)

    async def close(self):
        if self.client:
            await result(self.client.close())

    async def object(self, type, id):
        return sdk.object_ref(type, id)

    async def parse_object(self, object):
        return dict(zip(["type", "id"], sdk.parse_object(object), strict=True))

    async def check(self, **fields):
        return decision(await result(self.client.check(**fields)))

    async def is_allowed(self, **fields):
        return await result(self.client.is_allowed(**fields))

    async def check_batch(self, items, **fields):
        checks = (sdk.Check(**item) for item in items)
        return [decision(found) for found in await result(self.client.check_batch(checks, **fields))]

    async def lookup_resources(self, **fields):
        return [vars(found) async for found in each(self.client.lookup_resources(include_conditional=True, **fields))]

    async def lookup_subjects(self, **fields):
        subjects = each(self.client.lookup_subjects(include_conditional=True, **fields))
        return [vars(found) | {"excluded": [other.subject for other in found.excluded]} async for found in subjects]

    async def grant(self, **fields):
        return (await result(self.client.grant(**fields))).id

    async def revoke(self, id):
        await result(self.client.revoke(id))

    async def write(self, **fields):
        written = await result(self.client.write_relationships(**fields))
        return {"token": written.position.token, "created": written.created, "deleted": written.deleted}

    async def read(self, filter):
        return [found async for found in each(self.client.read_relationships(**selection(**filter)))]

    async def delete(self, filter):
        return {"deleted": (await result(self.client.delete_relationships(**selection(**filter)))).deleted}

    async def replace_subjects(self, **fields):
        written = await result(self.client.replace_subjects(**fields))
        return {"created": written.created, "deleted": written.deleted}

    async def delete_object(self, object):
        written = await result(self.client.delete_object(object))
        return {"deleted": written.deleted, "revoked": written.revoked}

    async def write_schema(self, schema):
        await result(self.client.write_schema(schema))

    async def create_role(self, **fields):
        await result(self.client.create_role(**fields))

    async def read_schema(self):
        return (await result(SchemasStub(self.client.channel).ReadSchema(ReadSchemaRequest()))).schema

    async def create_webhook(self, **fields):
        await result(WebhooksStub(self.client.channel).CreateWebhook(CreateWebhookRequest(**fields)))

    async def rotate_webhook_secret(self, id, **options):
        request = RotateWebhookSecretRequest(id=id, options=options)
        await result(WebhooksStub(self.client.channel).RotateWebhookSecret(request))

    async def watch(self, since, commits):
        found = []
        async with aclosing(each(self.client.watch(since))) as messages:
            async for message in messages:
                if not message.is_checkpoint:
                    found.append({"token": message.position.token, "changes": list(map(change, message.changes))})
                if len(found) == commits:
                    return found

    async def load(self, workers, duration, **fields):
        counts, errors, end = [], [], time.monotonic() + duration

        async def work():
            while time.monotonic() < end:
                try:
                    counts.append(await self.is_allowed(**fields))
                except sdk.Error as error:
                    errors.append(str(error))
                await asyncio.sleep(0.01)

        if self.client_class is sdk.AsyncClient:
            await asyncio.gather(*(work() for _ in range(workers)))
        else:
            with ThreadPoolExecutor(workers) as pool:
                list(pool.map(asyncio.run, [work() for _ in range(workers)]))
        return {"allowed": counts.count(True), "denied": counts.count(False), "errors": errors}


async def main():
    driver = Driver(sdk.AsyncClient if sys.argv[1:] == ["--async"] else sdk.Client)
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        request = json.loads(line)
        for name in [name for name in request if name.endswith("_ms")]:
            request[name.removesuffix("_ms")] = request.pop(name) / 1000
        try:
            response = {"ok": await getattr(driver, request.pop("op"))(**request)}
        except tuple(KINDS) as error:
            kind = next(kind for cls, kind in KINDS.items() if isinstance(error, cls))
            response = {"error": {"kind": kind, "reason": getattr(error, "reason", ""), "message": str(error)}}
        print(json.dumps(response), flush=True)
    await driver.close()


asyncio.run(main())
