// Runs generated Connect clients and OpenAPI tools against a development cluster. Usage: node test.mjs PORTCULLIS PROTO_DIR
// It must be copied beside the `node_modules` of this folder's package, and a Python environment in `python`.

import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Code, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";

const here = import.meta.dirname;
const [portcullis, protos] = process.argv.slice(2);
const options = { timeout: 600_000 };
const run = (program, ...args) => execFileSync(join(here, program), args, { cwd: here, stdio: ["ignore", 2, 2] });

const plugin = { local: "node_modules/.bin/protoc-gen-es", out: "gen", opt: "target=js,import_extension=js" };
run("node_modules/.bin/buf", "generate", protos, "--template", JSON.stringify({ version: "v2", plugins: [plugin] }));
const stubs = async (file, service) => (await import(`./gen/portcullis/v1/${file}_pb.js`))[service];

const folder = mkdtempSync(join(tmpdir(), "http-"));
const ready = join(folder, "ready.json");
const dev = ["dev", "--nodes", "1", "--base-port", "0", "--ready-file", ready];
const cluster = spawn(portcullis, dev, { stdio: ["ignore", "ignore", "inherit"] });
const exited = once(cluster, "exit");
let baseUrl;

before(async () => {
  while (!existsSync(ready)) {
    assert.equal(cluster.exitCode, null, "the cluster has exited");
    await sleep(50);
  }
  baseUrl = `http://${JSON.parse(readFileSync(ready)).nodes[0].http}`;
}, options);

after(async () => {
  cluster.kill("SIGINT");
  await exited;
  rmSync(folder, { recursive: true });
});

for (const useBinaryFormat of [false, true]) {
  test(`a Connect client calls, streams and reads errors (binary: ${useBinaryFormat})`, options, async () => {
    const tenant = useBinaryFormat ? "binary" : "json";
    const client = async (file, service, prefix = `/t/${tenant}`) => {
      const transport = createConnectTransport({ baseUrl: baseUrl + prefix, httpVersion: "1.1", useBinaryFormat });
      return createClient(await stubs(file, service), transport);
    };
    await (await client("tenants", "Tenants", "")).createTenant({ id: tenant });
    const [roles, grants] = [await client("roles", "Roles"), await client("grants", "Grants")];
    const authorization = await client("authorization", "Authorization");
    await roles.createRole({ id: "viewer", permissions: ["doc#view"] });
    const { position } = await grants.createGrant({ id: "g", subject: "user:ann", role: "viewer", scope: "doc:a" });
    const Decision = await stubs("authorization", "Decision");
    const item = { subject: "user:ann", permission: "view", resource: "doc:a" };
    assert.equal((await authorization.check({ item }, { timeoutMs: 5000 })).decision, Decision.ALLOW);

    const lookup = async (request) => {
      const found = [];
      for await (const batch of authorization.lookupResources(request)) found.push(...batch.resources);
      return found.map((one) => one.resource);
    };
    assert.deepEqual(await lookup({ subject: "user:ann", permission: "view", resourceType: "doc" }), ["doc:a"]);
    const isInvalid = (error) => error.code === Code.InvalidArgument && error.details[0].type === "google.rpc.ErrorInfo";
    await assert.rejects(lookup({ subject: "ann" }), isInvalid);
    await assert.rejects(authorization.check({}), isInvalid);
    await assert.rejects(roles.getRole({ id: "other" }), { code: Code.NotFound });

    await grants.revokeGrants({ ids: ["g"] });
    assert.equal((await authorization.check({ item })).decision, Decision.DENY);
    const stop = new AbortController();
    for await (const event of (await client("watch", "Watch")).watch({ since: position.token }, stop)) {
      if (event.changes.length > 0) break;
    }
    stop.abort();
  });
}

test("the OpenAPI document is valid", options, async () => {
  writeFileSync(join(folder, "openapi.json"), await (await fetch(`${baseUrl}/openapi.json`)).text());
  run("python/bin/openapi-spec-validator", join(folder, "openapi.json"));
});

test("generated Python clients call and stream", options, () => {
  const plugins = ["py", "connectrpc"].map((name) => ({ local: `python/bin/protoc-gen-${name}`, out: "stubs" }));
  run("node_modules/.bin/buf", "generate", protos, "--template", JSON.stringify({ version: "v2", plugins }));
  writeFileSync(join(folder, "config.json"), JSON.stringify({ post_hooks: [] }));
  const flags = ["--url", `${baseUrl}/openapi.json`, "--config", join(folder, "config.json"), "--meta", "none"];
  const generator = join(here, "python/bin/openapi-python-client");
  const generated = spawnSync(generator, ["generate", ...flags, "--output-path", join(here, "described"), "--overwrite"]);
  assert.equal(generated.status, 0, `${generated.stderr}`);
  assert.doesNotMatch(`${generated.stdout}${generated.stderr}`, /response will be omitted|Cannot parse response/i);
  run("python/bin/python", "-B", "clients.py", baseUrl);
});

// Administration is left out because it would stop the node or make it connect to random addresses, and watches never end.
test("generated requests get documented responses and no server error", options, () => {
  const checks = "not_a_server_error,content_type_conformance,response_schema_conformance";
  const excluded = "Cluster/|Webhooks/|Backups/|Watch/|/v1/watch";
  const flags = ["--checks", checks, "--exclude-path-regex", excluded, "--phases", "fuzzing", "--max-examples", "10"];
  run("python/bin/schemathesis", "run", `${baseUrl}/openapi.json`, ...flags, "--seed", "1", "--generation-database", "none");
});
