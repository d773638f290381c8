import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { inspect } from "node:util";
import { Client } from "Portcullis-SDK";
import { Schemas } from "Portcullis-SDK/v1/schemas";
import { all, clientFor, fakeNode } from "./fixtures.js";

const endpoints = ["127.0.0.1:1"];

function caFileFor(t) {
  const folder = mkdtempSync(join(tmpdir(), "portcullis-test-"));
  t.after(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "ca.pem"), rootCertificates[0]);
  return join(folder, "ca.pem");
}

test("wrong options are rejected with a remedy", (t) => {
  const caFile = caFileFor(t);
  for (const [options, message] of [
    [{ endpoints: [] }, /no endpoint/],
    [{ endpoints: "a:1" }, /must be an array/],
    ...["a", "a:0", "a:65536", "http://a:1", "a:1,b:1", "::1:1", "u@a:1"].map((endpoint) => [
      { endpoints: [endpoint] },
      /give `host:port`/,
    ]),
    [{ timeout: 1 }, /`timeout` is not an option/],
    [{ timeoutMs: NaN }, /positive number/],
    [{ maxDecisionAgeMs: "5" }, /positive number/],
    [{ removalTimeoutMs: 1 }, /cannot be shorter/],
    [{ tenant: "" }, /not empty/],
    [{ apiKey: "k" }, /`apiKey` needs TLS/],
    [{ token: () => "k" }, /`token` needs TLS/],
    [{ serverName: "a" }, /`serverName` needs TLS/],
    [{ caFile: `${caFile}.absent` }, /cannot read `caFile`/],
    [{ caFile: import.meta.filename }, /PEM format/],
    [{ caFile: rootCertificates[0] }, /takes a path/],
    [{ caFile, keyFile: caFile }, /give both/],
    [{ caFile, certificateFile: caFile, keyFile: caFile }, /invalid client certificate/],
    [{ caFile, serverName: "a:1" }, /without a port/],
    [{ caFile, apiKey: "a\nb" }, /^the credential is empty, or contains/],
    [{ caFile, apiKey: "k", token: () => "k" }, /either/],
  ]) {
    assert.throws(() => new Client({ endpoints, ...options }), { kind: "usage", message });
  }
  new Client({ endpoints: ["[::1]:80", "node_1.example:443"] });
});

test("inspecting a client does not show its key", (t) => {
  const client = new Client({ endpoints, caFile: caFileFor(t), apiKey: "hunter2" });
  assert.doesNotMatch(inspect(client, { depth: null, showHidden: true }), /hunter2/);
});

test("a token callback that fails or hangs fails the call", async (t) => {
  const { endpoint } = await fakeNode(t, () => {});
  for (const token of [() => Promise.reject(new Error("expired")), () => new Promise(() => {})]) {
    const client = clientFor(t, { endpoints: [endpoint], caFile: caFileFor(t), token, timeoutMs: 50 });
    await assert.rejects(client.isAllowed("user:a", "view", "document:d"), {
      kind: "unavailable",
      message: /token callback/,
    });
  }
});

test("arguments that would default to everything or forever are rejected", async (t) => {
  const client = clientFor(t, { endpoints: [(await fakeNode(t, () => {})).endpoint] });
  const check = (options) => client.isAllowed("user:a", "view", "document:d", options);
  const grant = (options) => client.grant("user:a", "viewer", "document:d", options);
  for (const call of [
    () => client.deleteRelationships({ resourceType: "document", resourceId: undefined }),
    () => client.deleteRelationships({ resourceType: "document", resourceId: "" }),
    () => client.deleteRelationships({ resourceType: "document", resource_id: "d" }),
    () => client.replaceSubjects("document:d", "parent", undefined),
    () => client.writeRelationships({ touch: "document:d#viewer@user:a" }),
    () => client.writeSchema(undefined),
    () => grant({ duration: 1_000 }),
    () => grant(1_000),
    () => grant(new Date()),
    () => grant({ durationMs: 0 }),
    () => grant({ end: new Date(NaN) }),
    () => grant({ end: new Date(), durationMs: 1 }),
    () => grant({ idempotencyKey: "" }),
    () => check({ ip: "office" }),
    () => check({ context: { n: NaN } }),
    () => check({ consistency: "fast" }),
    () => check({ consistency: { atLeastAsFresh: undefined } }),
    () => all(client.lookupResources("user:a", "view", "document", { within: "" })),
    () => all(client.lookupResources("user:a", "view", "document", { strict: null })),
    () => all(client.watch({ since: "" })),
    () => all(client.watch({ since: null })),
    () => client.stub(Schemas).readSchema({}, { headers: { authorization: "Bearer k" } }),
    async () => client.forTenant(undefined),
  ]) {
    await assert.rejects(call, { kind: "usage" }, String(call));
  }
});
