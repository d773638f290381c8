import { Code, ConnectError } from "@connectrpc/connect";
import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import net from "node:net";
import { test } from "node:test";
import { Authorization, Decision } from "Portcullis-SDK/v1/authorization";
import { Credentials } from "Portcullis-SDK/v1/credentials";
import { Grants } from "Portcullis-SDK/v1/grants";
import { Lookups } from "Portcullis-SDK/v1/lookups";
import { Offboarding } from "Portcullis-SDK/v1/offboarding";
import { Reports } from "Portcullis-SDK/v1/reports";
import { Watch } from "Portcullis-SDK/v1/watch";
import { all, clientFor, fakeNode, never } from "./fixtures.js";

const allow = () => ({ decision: Decision.ALLOW });
const check = (client, options) => client.isAllowed("user:a", "view", "document:d", options);

/** Returns a client for one fake node per handler. */
async function serving(t, method, handlers, options) {
  const nodes = await Promise.all(handlers.map((handler) => fakeNode(t, (router) => router.rpc(method, handler))));
  return { nodes, client: clientFor(t, { endpoints: nodes.map(({ endpoint }) => endpoint), ...options }) };
}

test("an unknown decision is not an allow", async (t) => {
  for (const decision of [0, 4]) {
    const { client } = await serving(t, Authorization.method.check, [() => ({ decision })]);
    await assert.rejects(check(client), { kind: "internal" });
  }
  const results = [{ decision: 4 }, { decision: Decision.ALLOW, errorReason: "X" }];
  const { client } = await serving(t, Authorization.method.batchCheck, [() => ({ results })]);
  assert.deepEqual(
    (await client.getDecisions([{}, {}])).map(({ allowed }) => allowed),
    [false, false],
  );
  await assert.rejects(client.getDecisions([{}]), { kind: "internal" });
});

test("an old node refuses a field that it would ignore", async (t) => {
  const offboard = t.mock.fn(() => ({}));
  const { client } = await serving(t, Offboarding.method.offboardSubject, [offboard]);
  const refusal = { kind: "refused", reason: "NODE_TOO_OLD", message: /keep_links`: upgrade all nodes first/ };
  await assert.rejects(client.stub(Offboarding).offboardSubject({ keepLinks: true }), refusal);
  await client.stub(Offboarding).offboardSubject({ keepLinks: false });
  assert.equal(offboard.mock.callCount(), 1);
  await assert.rejects(all(client.stub(Reports).reportAccess({ includeHeldBack: true })), { reason: "NODE_TOO_OLD" });
});

test("a check is hedged long before its attempt would time out", { timeout: 60_000 }, async (t) => {
  const { client } = await serving(t, Authorization.method.check, [never, allow], { timeoutMs: 3_600_000 });
  assert.equal(await check(client), true);
});

test("an unreachable address causes one warning for each outage", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  const { port } = await fakeNode(t, (router) => router.rpc(Authorization.method.check, allow));
  // The relay's node is the only one that allows, so every check needs it.
  let [isDown, refusals, relayed] = [true, 0, undefined];
  const relay = net.createServer((socket) => {
    if (isDown) {
      isDown = ++refusals % 3 !== 0;
      socket.destroy();
    } else {
      relayed = socket.on("error", () => undefined);
      socket.pipe(net.connect(port, "127.0.0.1").on("error", () => undefined)).pipe(socket);
    }
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  t.after(() => relay.close());
  const endpoint = `127.0.0.1:${relay.address().port}`;
  const unavailable = () => Promise.reject(new ConnectError("no leader", Code.Unavailable));
  const other = await fakeNode(t, (router) => router.rpc(Authorization.method.check, unavailable));
  const client = clientFor(t, { endpoints: [endpoint, other.endpoint] });
  for (const outages of [1, 2]) {
    assert.equal(await check(client), true);
    assert.deepEqual([refusals, warn.mock.callCount()], [3 * outages, outages]);
    isDown = true;
    relayed.destroy();
  }
  assert.match(warn.mock.calls[0].arguments[0], new RegExp(`at ${endpoint}: .*if the node uses TLS`));
});

test("each address of a name is a node", async (t) => {
  const first = await fakeNode(t, (router) => router.rpc(Authorization.method.check, never));
  await fakeNode(t, (router) => router.rpc(Authorization.method.check, allow), "127.0.0.2", first.port);
  t.mock.method(dns.promises, "lookup", async () => [{ address: "127.0.0.1" }, { address: "127.0.0.2" }]);
  assert.equal(await check(clientFor(t, { endpoints: [`localhost:${first.port}`] })), true);
});

test("later calls name the cluster that answered first", async (t) => {
  const named = [];
  function answer(_, { requestHeader, responseHeader }) {
    named.push(requestHeader.get("portcullis-cluster"));
    responseHeader.set("portcullis-cluster", "one");
    return {};
  }
  const { client } = await serving(t, Grants.method.getGrant, [answer, answer]);
  await client.stub(Grants).getGrant({});
  await client.stub(Grants).getGrant({});
  assert.deepEqual(named, ["any", "one"]);
});

test("a call ends with the reason of its signal", async (t) => {
  const controller = new AbortController();
  const { client } = await serving(t, Authorization.method.check, [
    (...call) => (controller.abort(new Error("enough")), never(...call)),
  ]);
  await assert.rejects(check(client, { signal: controller.signal }), /enough/);
  await assert.rejects(check(client, { signal: controller.signal }), /enough/);
});

test("a write is repeated under its key, and the caller's request is not changed", async (t) => {
  const keys = [];
  const { client, nodes } = await serving(t, Grants.method.createGrant, [
    (request, context) => (keys.push(request.options.idempotencyKey), nodes[0].drop(), never(request, context)),
    ({ options }) => (keys.push(options.idempotencyKey), {}),
  ]);
  const request = Object.freeze({ options: Object.freeze({ reason: "r" }) });
  await client.stub(Grants).createGrant(request);
  await client.stub(Grants).createGrant(request);
  assert.ok(keys[0] !== "" && keys[0] === keys[1] && keys[1] !== keys[2]);
});

test("a write without a key is not repeated once it may have been applied", async (t) => {
  let calls = 0;
  const lose = (...call) => (calls++, nodes.forEach(({ drop }) => drop()), never(...call));
  const { client, nodes } = await serving(t, Credentials.method.createApiKey, [lose, lose]);
  await assert.rejects(client.stub(Credentials).createApiKey({}), { kind: "unavailable", reason: "OUTCOME_UNKNOWN" });
  assert.equal(calls, 1);
});

test("the caller's key does not make a write that returns a secret repeatable", async (t) => {
  let calls = 0;
  function loseFirst(...call) {
    if (calls++ > 0) throw new ConnectError("the key was used for a different request", Code.InvalidArgument);
    nodes[0].drop();
    return never(...call);
  }
  const { client, nodes } = await serving(t, Credentials.method.createApiKey, [loseFirst]);
  await assert.rejects(client.stub(Credentials).createApiKey({ options: { idempotencyKey: "mine" } }), {
    reason: "OUTCOME_UNKNOWN",
  });
  assert.equal(calls, 1);
});

test("a removal outlasts the usual timeout", async (t) => {
  let firstAt;
  function revoke() {
    firstAt ??= performance.now();
    if (performance.now() - firstAt < 3_000) throw new ConnectError("electing", Code.Unavailable);
    return {};
  }
  const { client } = await serving(t, Grants.method.revokeGrants, [revoke], {
    timeoutMs: 3_000,
    removalTimeoutMs: 60_000,
  });
  await client.revoke("g");
});

test("a lookup resumes from its last token, and a historical one without its mode", async (t) => {
  for (const [consistency, resumedMode] of [
    [undefined, "linearizable"],
    [{ atExact: "t" }, undefined],
  ]) {
    const requests = [];
    async function* list(request) {
      requests.push([request.pageToken, request.consistency?.mode.case]);
      if (request.pageToken === "") yield { resources: [{ resource: "document:1" }], nextPageToken: "1" };
      else yield { resources: [{ resource: "document:2" }] };
      throw new ConnectError("stopping", Code.Unavailable);
    }
    const { client } = await serving(t, Lookups.method.listResources, [list]);
    const found = await all(client.lookupResources("user:a", "view", "document", { consistency }));
    assert.deepEqual(
      found.map(({ resource }) => resource),
      ["document:1", "document:2"],
    );
    assert.deepEqual(requests.slice(1), [["1", resumedMode]]);
  }
});

test("a watch returns whole commits, also if its stream fails between their parts", async (t) => {
  const part = (value, token, more) => ({
    response: { position: { token }, changes: [{ change: { case: "relationshipTouched", value } }] },
    more,
  });
  async function* parts({ since }) {
    if (since === "") yield part("a", "1", false);
    yield part("b", "1", true);
    if (since === "") throw new ConnectError("stopping", Code.Unavailable);
    yield part("c", "2", false);
    throw new ConnectError("deleted", Code.NotFound);
  }
  const { client } = await serving(t, Watch.method.watchInParts, [parts]);
  const commits = [];
  await assert.rejects(
    async () => {
      for await (const { token, changes } of client.watch())
        commits.push([token, ...changes.map(({ change }) => change.value)]);
    },
    { kind: "not_found" },
  );
  assert.deepEqual(commits, [
    ["1", "a"],
    ["2", "b", "c"],
  ]);
});
