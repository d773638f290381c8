// `test_lists.py` and `lists_test.go` have the same cases. tests/interop/lists adds a database and concurrent writes.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { objectRef } from "Portcullis-SDK";
import { startTestServer } from "Portcullis-SDK/testing";
import { Lookups } from "Portcullis-SDK/v1/lookups";
import { Tenants } from "Portcullis-SDK/v1/tenants";
import { clientFor, fakeNode, SCHEMA } from "./fixtures.js";

const server = await startTestServer();
after(() => server.stop());

const ROWS = [...Array(3_000).keys()];
const ANN = ["user:ann", "view", "document"];
const idOf = (row) => `é #+:${row}`;
const shares = (rows, caveat = "") => rows.map((row) => `${objectRef("document", idOf(row))}#viewer@user:ann${caveat}`);
const page = (client, options) => client.permittedPage(...ANN, { fetch: select, idOf, size: 5, ...options });

function select({ after = -1, limit, ids }) {
  const wanted = new Set(ids);
  return ROWS.filter((row) => row > after && (!ids || wanted.has(idOf(row)))).slice(0, limit);
}

async function tenantWith(t, rows, conditional = [], interceptors = []) {
  const { id } = await server.createTenant({ schema: SCHEMA });
  const client = clientFor(t, { endpoints: server.endpoints, interceptors }).forTenant(id);
  await client.writeRelationships({ touch: [...shares(rows), ...shares(conditional, "[at_office]")] });
  return client;
}

for (const [visible, steps] of [
  [[], "64/0"],
  [ROWS.slice(0, 5), "64/0 128/0 6/5"],
  [ROWS.filter((row) => row % 20 === 0), "64/0 128/0"],
  [ROWS.filter((row) => row % 300 === 0), "64/0 6/10"],
  [ROWS.slice(500), "64/0 128/0 6/2500"],
]) {
  test(`pages are full and have each of ${visible.length} permitted rows once`, async (t) => {
    const client = await tenantWith(t, visible, [7, 499]);
    const fetch = t.mock.fn(select);
    assert.deepEqual(await page(client, { fetch }), { rows: visible.slice(0, 5), hasMore: visible.length > 5 });
    const queries = fetch.mock.calls.map(({ arguments: [{ limit, ids = [] }] }) => `${limit}/${ids.length}`);
    assert.equal(queries.join(" "), steps);
    const size = visible.length / 5;
    for (let start = 0; start < visible.length; start += size) {
      const expected = { rows: visible.slice(start, start + size), hasMore: start + size < visible.length };
      assert.deepEqual(await page(client, { size, after: visible[start - 1] }), expected);
    }
    assert.deepEqual(await client.permittedIds(...ANN, { limit: visible.length || 1 }), visible.map(idOf).sort());
  });
}

test("rows that are revoked after their check or the lookup are replaced", async (t) => {
  const client = await tenantWith(t, [0, 100, 200, 300, 400, 500]);
  const fetch = async (query) => {
    if (query.ids) await client.writeRelationships({ delete: shares([0, 100, 200]) });
    return select(query);
  };
  assert.deepEqual(await page(client, { fetch, size: 2 }), { rows: [300, 400], hasMore: true });
});

test("the context and relationships reach every call", async (t) => {
  const client = await tenantWith(t, [], [900]);
  const options = { context: { ip: "office" }, relationships: shares([800]) };
  assert.deepEqual((await page(client, options)).rows, [800, 900]);
  assert.deepEqual(await client.permittedIds(...ANN, { limit: 2, ...options }), [800, 900].map(idOf));
});

for (const [relationships, batch] of [
  [[], "BatchCheck"],
  [shares([800]), "BatchCheckContextual"],
]) {
  test(`only the checks of a filter are marked, with ${batch}`, async (t) => {
    const calls = [];
    const record = (next) => (request) => {
      calls.push([request.method.name, request.header.get("portcullis-purpose")]);
      return next(request);
    };
    const client = await tenantWith(t, [900], [], [record]);
    await page(client, { relationships });
    const checks = [{ subject: "user:ann", permission: "view", resource: "document:a" }];
    await client.getDecisions(checks, { relationships, purpose: "filter" });
    await client.getDecisions(checks, { relationships });
    const marked = [batch, "filter"];
    assert.deepEqual(calls, [
      ["WriteRelationships", null],
      marked,
      ["ListResources", null],
      marked,
      marked,
      [batch, null],
    ]);
    await assert.rejects(client.getDecisions(checks, { purpose: "list" }), { kind: "usage" });
  });
}

test("a failed check fails the page unless it is handled", async (t) => {
  const client = await tenantWith(t, ROWS.slice(1, 9), [0]);
  const misspelt = client.permittedPage("user:ann", "veiw", "document", { fetch: select, idOf, size: 5 });
  await assert.rejects(misspelt, { kind: "refused", reason: "PERMISSION_NOT_FOUND" });
  const context = { ip: 1 };
  await assert.rejects(page(client, { context }), { kind: "invalid" });
  const failed = [];
  const { rows } = await page(client, { context, onError: (row, error) => failed.push(row, error.reason) });
  assert.deepEqual(rows, [1, 2, 3, 4, 5]);
  assert.deepEqual(failed, [0, "CAVEAT_EVALUATION_FAILED"]);
});

test("a limit fails instead of truncating", async (t) => {
  const client = await tenantWith(t, [900, 901]);
  const exceeded = { kind: "resource_exhausted", reason: "LIST_LIMIT_EXCEEDED" };
  await assert.rejects(client.permittedIds(...ANN, { limit: 1 }), exceeded);
  await assert.rejects(page(client, { fetch: ({ limit }) => select({ limit }), scanLimit: 100 }), exceeded);
  const within = objectRef("document", idOf(901));
  assert.deepEqual(await client.permittedIds(...ANN, { limit: 1, within }), [idOf(901)]);
});

async function tenantWithQuota(t, checksPerSecond, schema) {
  const { id } = await server.createTenant({ schema });
  const client = clientFor(t, { endpoints: server.endpoints }).forTenant(id);
  await client.stub(Tenants).configureTenant({ id, quotas: { checksPerSecond } });
  return client;
}

test("lists wait for the quota", async (t) => {
  const withSchema = await tenantWithQuota(t, 40n, SCHEMA);
  await withSchema.writeRelationships({ touch: shares([0, 900]) });
  // Without a schema, each lookup makes two calls.
  const withRoles = await tenantWithQuota(t, 40n);
  await withRoles.createRole("viewer", ["document#view"]);
  for (const row of [0, 900]) await withRoles.grant("user:ann", "viewer", objectRef("document", idOf(row)));
  for (const client of [withSchema, withRoles]) {
    assert.deepEqual((await page(client)).rows, [0, 900]);
    assert.equal((await page(client, { fetch: () => Array(40).fill(0), size: 40 })).rows.length, 40);
    assert.deepEqual(await client.permittedIds(...ANN, { limit: 2 }), [0, 900].map(idOf));
  }
});

test("a wait that cannot help in time fails", async (t) => {
  for (const checksPerSecond of [0n, 1n]) {
    const client = await tenantWithQuota(t, checksPerSecond, SCHEMA);
    await assert.rejects(page(client), { reason: "QUOTA_EXCEEDED" });
    await assert.rejects(client.permittedIds(...ANN, { limit: 1 }), { reason: "QUOTA_EXCEEDED" });
  }
});

// The first batch takes 21 s to pay off.
test("a wait can be cancelled", { timeout: 20_000 }, async (t) => {
  const client = await tenantWithQuota(t, 3n, SCHEMA);
  await assert.rejects(page(client, { signal: AbortSignal.timeout(1_000) }), { name: "TimeoutError" });
});

test("a pseudonym is no ID", async (t) => {
  const { endpoint } = await fakeNode(t, (router) =>
    router.rpc(Lookups.method.listResources, async function* () {
      yield { resources: [{ resource: `document:~${"a".repeat(40)}` }] };
    }),
  );
  assert.deepEqual(await clientFor(t, { endpoints: [endpoint] }).permittedIds(...ANN, { limit: 1 }), []);
});

test("wrong arguments", async (t) => {
  const client = await tenantWith(t, [0]);
  const sizes = [{ size: 0 }, { size: 1_001 }, { scanLimit: -1 }];
  for (const options of [...sizes, { idOf: () => "" }, { fetch: () => ROWS }, { fetch: undefined }]) {
    await assert.rejects(page(client, options), { kind: "usage" });
  }
  for (const options of [{}, { limit: 1, within: undefined }, { limit: 1, includeConditional: true }]) {
    await assert.rejects(client.permittedIds(...ANN, options), { kind: "usage" });
  }
});

test("inherited options, such as a class's getters, apply as they do to a lookup", async (t) => {
  const client = await tenantWith(t, [900, 901]);
  const scoped = Object.create({ limit: 2, within: objectRef("document", idOf(901)) });
  assert.deepEqual(await client.permittedIds(...ANN, scoped), [idOf(901)]);
  const relationships = shares([800]);
  assert.equal((await client.permittedIds(...ANN, Object.create({ limit: 3, relationships }))).length, 3);
  const { rows } = await client.permittedPage(...ANN, Object.create({ fetch: select, idOf, size: 5, relationships }));
  assert.deepEqual(rows, [800, 900, 901]);
});

test("an asynchronous error handler can fail the page", async (t) => {
  const client = await tenantWith(t, [0]);
  const options = { fetch: () => [0], idOf, size: 5, onError: (_, error) => Promise.reject(error) };
  await assert.rejects(client.permittedPage("user:ann", "veiw", "document", options), { kind: "refused" });
});

test("a handled row does not fail the page through the lookup", async (t) => {
  const client = await tenantWith(t, [900], [100]);
  const context = { ip: 1 };
  await assert.rejects(page(client, { context }), { kind: "invalid" });
  const failed = [];
  assert.deepEqual((await page(client, { context, onError: (row) => failed.push(row) })).rows, [900]);
  assert.deepEqual(failed, [100]);
});
