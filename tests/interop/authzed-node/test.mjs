// Runs SpiceDB's Node client against a development cluster. Usage: node test.mjs PORTCULLIS
// It must be copied beside the `node_modules` of this folder's package.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { v1 } from "@authzed/authzed-node";
import { Metadata, compressionAlgorithms, status } from "@grpc/grpc-js";

const SCHEMA = "definition user {}\ndefinition document {\n  relation viewer: user\n  permission view = viewer\n}";
const options = { timeout: 120_000 };

const folder = mkdtempSync(join(tmpdir(), "authzed-node-"));
const ready = join(folder, "ready.json");
const dev = ["dev", "--nodes", "1", "--base-port", "0", "--authzed-key", "key", "--ready-file", ready];
const cluster = spawn(process.argv[2], dev, { stdio: ["ignore", "ignore", "inherit"] });
const exited = once(cluster, "exit");
const clients = [];

function connect(channelOptions = {}, key = "key") {
  const endpoint = JSON.parse(readFileSync(ready)).nodes[0].client;
  const security = v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS;
  clients.push(v1.NewClient(key, endpoint, security, undefined, channelOptions));
  return clients.at(-1);
}

const document = (objectId) => ({ objectType: "document", objectId });
const user = (objectId) => ({ object: { objectType: "user", objectId } });
const viewer = (id, name) => ({ resource: document(id), relation: "viewer", subject: user(name) });
const view = (id, name) => ({ resource: document(id), permission: "view", subject: user(name) });

function touch(client, ...relationships) {
  const operation = v1.RelationshipUpdate_Operation.TOUCH;
  const updates = relationships.map((relationship) => ({ operation, relationship }));
  return client.promises.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }));
}

before(async () => {
  while (!existsSync(ready)) {
    assert.equal(cluster.exitCode, null, "the cluster did not start");
    await sleep(50);
  }
  await connect().promises.writeSchema({ schema: SCHEMA });
}, options);

after(async () => {
  clients.forEach((client) => client.close());
  cluster.kill();
  await exited;
  rmSync(folder, { recursive: true });
});

for (const compression of ["identity", "gzip"]) {
  test(`writes, checks and lookups with ${compression}`, options, async () => {
    const client = connect({ "grpc.default_compression_algorithm": compressionAlgorithms[compression] });
    await touch(client, viewer("plan", compression));
    const items = [view("plan", compression), view("memo", compression)];
    const request = v1.CheckBulkPermissionsRequest.create({ items, withTracing: true });
    const results = (await client.promises.checkBulkPermissions(request)).pairs.map((pair) => pair.response.item);
    const { HAS_PERMISSION, NO_PERMISSION } = v1.CheckPermissionResponse_Permissionship;
    assert.deepEqual(results.map((item) => item.permissionship), [HAS_PERMISSION, NO_PERMISSION]);
    assert.deepEqual(results.map((item) => item.debugTrace.check.resource.objectId), ["plan", "memo"]);
    const lookup = { resourceObjectType: "document", permission: "view", subject: user(compression) };
    const found = await client.promises.lookupResources(v1.LookupResourcesRequest.create(lookup));
    assert.deepEqual(found.map((one) => one.resourceObjectId), ["plan"]);
  });
}

test("a message that decompresses beyond the limit is refused", options, async () => {
  const client = connect({ "grpc.default_compression_algorithm": compressionAlgorithms.gzip });
  await assert.rejects(client.promises.writeSchema({ schema: " ".repeat(5 << 20) }), { code: status.RESOURCE_EXHAUSTED });
});

test("a watch delivers a write", options, async () => {
  const client = connect();
  const { writtenAt } = await touch(client, viewer("log", "ann"));
  await touch(client, viewer("log", "bob"));
  for await (const { updates } of client.watch(v1.WatchRequest.create({ optionalStartCursor: writtenAt }))) {
    assert.deepEqual(updates.map((update) => update.relationship.subject.object.objectId), ["bob"]);
    return;
  }
  assert.fail("the watch ended");
});

test("errors have SpiceDB's codes", options, async () => {
  const unknownType = { schema: "definition document {\n  relation viewer: usr\n}" };
  await assert.rejects(connect().promises.writeSchema(unknownType), { code: status.FAILED_PRECONDITION });
  await assert.rejects(connect({}, "wrong").promises.readSchema({}), { code: status.PERMISSION_DENIED });
});

test("the server version is sent on request", options, async () => {
  const metadata = new Metadata();
  metadata.set("io.spicedb.requestversion", "1");
  const [headers] = await once(connect().readSchema({}, metadata, () => {}), "metadata");
  assert.match(headers.get("io.spicedb.debug.version")[0], /^v\d+\.\d+\.\d+\+portcullis$/);
});
