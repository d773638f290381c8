import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import express from "express";
import { ChangeKind, Code, objectRef, RequestState } from "Portcullis-SDK";
import { guard } from "Portcullis-SDK/express";
import { startTestServer } from "Portcullis-SDK/testing";
import { Authorization, Decision } from "Portcullis-SDK/v1/authorization";
import { Entitlements } from "Portcullis-SDK/v1/entitlements";
import { Grants } from "Portcullis-SDK/v1/grants";
import { Relationships } from "Portcullis-SDK/v1/relationships";
import { Tenants } from "Portcullis-SDK/v1/tenants";
import { all, clientFor, fakeNode, SCHEMA } from "./fixtures.js";

const server = await startTestServer();
after(() => server.stop());

async function tenantWith(t, ...touch) {
  const { id } = await server.createTenant({ schema: SCHEMA });
  const client = clientFor(t, { endpoints: server.endpoints }).forTenant(id);
  if (touch.length > 0) await client.writeRelationships({ touch });
  return client;
}

test("a grant allows until it is revoked, and only in its tenant", async (t) => {
  const [client, other] = [await tenantWith(t), await tenantWith(t)];
  await client.createRole("reader", ["document#view"]);
  const id = await client.grant("user:a", "reader", "document:d", {
    durationMs: 3_600_500,
    reason: "audit",
    tags: ["q3"],
  });
  const { grant } = await client.stub(Grants).getGrant({ id });
  assert.deepEqual([grant.reason, grant.tags, grant.end !== undefined], ["audit", ["q3"], true]);
  assert.equal((await client.getDecision("user:a", "view", "document:d")).grantId, id);
  assert.equal(await other.isAllowed("user:a", "view", "document:d"), false);
  await client.revoke(id);
  assert.equal(await client.isAllowed("user:a", "view", "document:d"), false);
});

test("a guard decides its write", async (t) => {
  const client = await tenantWith(t, "document:d#viewer@user:a[at_office]");
  const share = (onlyIf) => client.writeRelationships({ touch: ["document:d#viewer@user:b"] }, { onlyIf });
  const check = { subject: "user:a", permission: "view", resource: "document:d" };
  await assert.rejects(share(check), { reason: "PRECONDITION_FAILED" });
  for (const malformed of [undefined, [], "user:a view document:d", { ...check, resource: "document:d#view@user:x" }])
    await assert.rejects(share(malformed), { kind: "usage" });
  assert.equal(await client.isAllowed("user:b", "view", "document:d"), false);
  await share([{ ...check, context: { ip: "office" } }]);
  assert.equal(await client.isAllowed("user:b", "view", "document:d"), true);
});

test("conditional results are not allowed, and are listed only on request", async (t) => {
  const client = await tenantWith(t, "document:d#viewer@user:a[at_office]");
  assert.equal(await client.isAllowed("user:a", "view", "document:d"), false);
  assert.equal(await client.isAllowed("user:a", "view", "document:d", { context: { ip: "office" } }), true);
  assert.deepEqual(await all(client.lookupResources("user:a", "view", "document")), []);
  assert.deepEqual(await all(client.lookupSubjects("document:d", "view", "user")), []);
  assert.deepEqual(await all(client.lookupResources("user:a", "view", "document", { includeConditional: true })), [
    { resource: "document:d", missing: ["ip"] },
  ]);
  const results = await client.getDecisions(
    ["view", "veiw"].map((permission) => ({ subject: "user:a", permission, resource: "document:d" })),
  );
  assert.deepEqual(
    results.map(({ allowed, outcome, reason }) => [allowed, outcome, reason]),
    [
      [false, "conditional", undefined],
      [false, "error", "PERMISSION_NOT_FOUND"],
    ],
  );
});

test("a read at an exact token sees the past", async (t) => {
  const client = await tenantWith(t);
  const { token } = await client.writeRelationships({ create: ["document:d#viewer@user:a"] });
  assert.equal((await client.deleteRelationships({ resourceType: "document" })).deleted, 1);
  assert.equal(await client.isAllowed("user:a", "view", "document:d", { consistency: { atExact: token } }), true);
  assert.equal(
    await client.isAllowed("user:a", "view", "document:d", { consistency: { atLeastAsFresh: token } }),
    false,
  );
});

test("lookups are strict by default, if there is a schema", async (t) => {
  const client = await tenantWith(t);
  await assert.rejects(all(client.lookupResources("usr:a", "view", "document")), { reason: "TYPE_NOT_FOUND" });
  const { client: bare } = await server.createTenant();
  await bare.createRole("reader", ["document#view"]);
  await bare.grant("user:a", "reader", "document:d");
  await assert.rejects(all(bare.lookupResources("user:a", "view", "document", { strict: true })), {
    message: /schema/,
  });
  assert.equal((await all(bare.lookupResources("user:a", "view", "document"))).length, 1);
  assert.equal((await all(bare.lookupResources("user:a", "view", "document", { strict: false }))).length, 1);
});

test("errors have the node's reason, metadata and retry delay", async (t) => {
  const { id, client } = await server.createTenant({ schema: SCHEMA });
  await assert.rejects(client.revoke("none"), {
    name: "PortcullisError",
    kind: "not_found",
    reason: "GRANT_NOT_FOUND",
    code: Code.NotFound,
  });
  await assert.rejects(client.stub(Grants).getGrant({ id: "none" }), { reason: "GRANT_NOT_FOUND" });
  await clientFor(t, { endpoints: server.endpoints })
    .stub(Tenants)
    .configureTenant({ id, quotas: { checksPerSecond: 1n } });
  let error;
  while (!error)
    error = await client.isAllowed("user:a", "view", "document:d").then(
      () => undefined,
      (error) => error,
    );
  assert.deepEqual([error.kind, error.reason, error.metadata.tenant], ["resource_exhausted", "QUOTA_EXCEEDED", id]);
  assert.ok(error.retryAfterMs > 0);
});

test("a decision that is too old is an error", async (t) => {
  const { id } = await server.createTenant({ schema: SCHEMA });
  const client = clientFor(t, { endpoints: server.endpoints, tenant: id, maxDecisionAgeMs: 0.001 });
  await assert.rejects(client.isAllowed("user:a", "view", "document:d"), { kind: "too_old" });
});

test("stubs stream in both directions, in the client's tenant", async (t) => {
  const client = await tenantWith(t);
  const relationships = Array.from({ length: 2_500 }, (_, n) => `document:${n}#viewer@user:a`);
  async function* stream(...messages) {
    yield* messages;
  }
  const progress = await all(client.stub(Relationships).importRelationships(stream({ relationships })));
  assert.equal(progress.at(-1).written, 2_500n);
  const exported = await all(client.stub(Relationships).exportRelationships({}));
  assert.equal(exported.flatMap((message) => message.relationships).length, 2_500);
  assert.equal((await all(client.readRelationships({ subject: "user:a" }))).length, 2_500);
  const item = { subject: "user:a", permission: "view", resource: "document:1" };
  const checked = await all(client.stub(Authorization).streamCheck(stream({ item }, { item })));
  assert.deepEqual(
    checked.map(({ result }) => result.decision),
    [Decision.ALLOW, Decision.ALLOW],
  );
});

test("a watch ends when it is aborted or its client is closed", async (t) => {
  const client = await tenantWith(t);
  const controller = new AbortController();
  const [aborted, closed] = [
    client.watch({ signal: controller.signal, kinds: [ChangeKind.RELATIONSHIP] }),
    client.watch(),
  ];
  assert.ok((await aborted.next()).value.isCheckpoint && (await closed.next()).value.isCheckpoint);
  await client.writeRelationships({ create: ["document:d#viewer@user:a"] }, { metadata: { by: "test" } });
  let event;
  do event = (await aborted.next()).value;
  while (event.isCheckpoint);
  assert.deepEqual([event.changes[0].change.value, event.metadata], ["document:d#viewer@user:a", '{"by":"test"}']);
  const rest = all(aborted);
  controller.abort(new Error("enough"));
  await assert.rejects(rest, /enough/);
  client.close();
  await assert.rejects(all(closed), { kind: "usage", message: /closed/ });
});

test("the guard passes on only an allow", async (t) => {
  const client = await tenantWith(
    t,
    "document:plan#viewer@user:alice",
    "document:plan#viewer@user:remote[at_office]",
    `${objectRef("document", "a b")}#viewer@${objectRef("user", "o'brien#1")}`,
  );
  const down = await fakeNode(t, (router) => router.rpc(Authorization.method.check, () => down.drop()));
  const causes = [];
  const defaults = {
    user: (request) => request.get("X-User"),
    permission: "view",
    resourceType: "document",
    resourceId: (request) => request.params.id,
    onUnavailable: (error) => causes.push(error.kind),
  };
  const unreachable = clientFor(t, { endpoints: [down.endpoint], timeoutMs: 100 });
  const app = express().set("env", "test");
  for (const [name, itsClient, options] of [
    ["plain", client, {}],
    ["office", client, { context: async () => ({ ip: "office" }) }],
    ["contextual", client, { relationships: async () => ["document:plan#viewer@user:bob"] }],
    ["forgetful", client, { relationships: () => undefined }],
    ["misspelt", client, { permission: "veiw" }],
    ["throws", client, { user: () => Promise.reject(undefined) }],
    ["down", unreachable, {}],
    ["unreported", unreachable, { onUnavailable: () => Promise.reject(new Error("the report failed")) }],
  ]) {
    app.get(`/${name}/:id`, guard(itsClient, { ...defaults, ...options }), (_, response) => response.send("secret"));
  }
  const http = app.listen(0, "127.0.0.1");
  t.after(() => http.close().closeAllConnections());
  await once(http, "listening");
  for (const [path, user, status] of [
    ["plain/plan", "alice", 200],
    ["plain/a%20b", "o'brien#1", 200],
    ["plain/plan", undefined, 401],
    ["plain/plan", "", 401],
    ["plain/plan", "bob", 403],
    ["plain/plan", "*", 403],
    ["plain/plan", "alice#member", 403],
    [`plain/${"x".repeat(2_000)}`, "alice", 403],
    ["plain/plan", "remote", 403],
    ["office/plan", "remote", 200],
    ["contextual/plan", "bob", 200],
    ["contextual/plan", "carol", 403],
    ["forgetful/plan", "alice", 500],
    ["misspelt/plan", "alice", 500],
    ["throws/plan", "alice", 500],
    ["down/plan", "alice", 503],
    ["unreported/plan", "alice", 503],
  ]) {
    const headers = user === undefined ? {} : { "X-User": user };
    const response = await fetch(`http://127.0.0.1:${http.address().port}/${path}`, { headers });
    assert.deepEqual(
      [response.status, (await response.text()) === "secret"],
      [status, status === 200],
      `${path} ${user}`,
    );
  }
  assert.deepEqual(causes, ["unavailable"]);
  assert.throws(() => guard(client, { ...defaults, resourceType: "Document" }), { kind: "usage" });
});

test("an empty option and an undefined scope are refused", async (t) => {
  const client = await tenantWith(t, "document:a#viewer@user:a");
  for (const options of [{ id: "" }, { session: "" }]) {
    await assert.rejects(client.grant("user:a", "reader", "document:a", options), { kind: "usage" });
  }
  await assert.rejects(all(client.lookupResources("user:a", "view", "document", { within: undefined })), {
    kind: "usage",
  });
});

test("pages span messages, and have every result once", async (t) => {
  const documents = Array.from({ length: 700 }, (_, n) => `document:${1000 + n}`);
  const client = await tenantWith(t, ...documents.map((one) => `${one}#viewer@user:a`), "document:1000#viewer@user:b");
  let pageToken;
  for (const start of [0, 300, 600]) {
    const page = await client.lookupResourcesPage("user:a", "view", "document", { pageSize: 300, pageToken });
    assert.deepEqual(
      page.items.map((one) => one.resource),
      documents.slice(start, start + 300),
    );
    pageToken = page.nextPageToken;
  }
  assert.equal(pageToken, undefined);
  for (const subject of ["user:a", "user:b"]) {
    const page = await client.lookupSubjectsPage("document:1000", "view", "user", { pageSize: 1, pageToken });
    assert.deepEqual(page.items, [{ subject, missing: [], excluded: [] }]);
    pageToken = page.nextPageToken;
  }
  for (const wrong of [{}, { pageSize: 0 }, { pageSize: 1, pageToken: "" }, { pageSize: 1, within: undefined }]) {
    await assert.rejects(client.lookupResourcesPage("user:a", "view", "document", wrong), { kind: "usage" });
  }
});

test("an update keeps inherited roles unless they are given", async () => {
  const { client } = await server.createTenant();
  await client.createRole("base", ["document#view"]);
  await client.createRole("custom/a", ["document#edit"], { inherits: ["base"] });
  const grant = await client.grant("user:a", "custom/a", "document:d");
  const held = () => Promise.all(["view", "edit", "share"].map((one) => client.isAllowed("user:a", one, "document:d")));
  await client.updateRole("custom/a", ["document#share"]);
  assert.deepEqual(await held(), [true, false, true]);
  await client.updateRole("custom/a", [], { inherits: [] });
  assert.deepEqual(await held(), [false, false, false]);
  await client.revoke(grant);
  await client.deleteRole("custom/a");
  await assert.rejects(client.updateRole("custom/a", []), { reason: "ROLE_NOT_FOUND" });
});

test("access is requested and reviewed", async () => {
  const { client } = await server.createTenant();
  await client.createRole("support", ["org#view"]);
  const steps = [{ alternatives: [{ approvals: 1, reviewers: ["user:lena"] }] }];
  const entitlement = { id: "help", role: "support", scope: "org:a", who: ["user:sam"], steps };
  await client.stub(Entitlements).createEntitlement({ entitlement });
  const [sam, lena] = [client.actingFor("user:sam"), client.actingFor("user:lena")];
  const denied = await lena.denyRequest((await sam.requestAccess("help")).id, { reason: "no" });
  assert.equal(denied.state, RequestState.DENIED);

  const { id } = await sam.requestAccess("help", { scope: "org:a", durationMs: 600_000, ticket: "T-1" });
  const [shown] = await all(lena.requestsToReview());
  assert.deepEqual([shown.request.id, shown.request.ticket, shown.request.duration.seconds], [id, "T-1", 600n]);
  await client.updateRole("support", ["org#view", "org#edit"]);
  await assert.rejects(lena.approveRequest(id, shown.permissionsDigest), { reason: "PERMISSIONS_CHANGED" });
  const { permissionsDigest } = await lena.getRequest(id);
  assert.equal((await lena.approveRequest(id, permissionsDigest, { durationMs: 300_000 })).duration.seconds, 300n);
  assert.equal(await client.isAllowed("user:sam", "view", "org:a"), true);
  assert.throws(() => client.actingFor(undefined), { kind: "usage" });
  await assert.rejects(sam.requestAccess("help", { scope: undefined }), { kind: "usage" });
});
