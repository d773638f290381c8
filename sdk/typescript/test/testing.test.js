import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startTestServer } from "Portcullis-SDK/testing";
import { Tenants } from "Portcullis-SDK/v1/tenants";
import { clientFor } from "./fixtures.js";

test("a binary that is missing is reported", async () => {
  await assert.rejects(
    startTestServer({ binary: "/absent/portcullis" }),
    /exited: check PORTCULLIS_BIN[^]*\/absent\/portcullis/,
  );
});

for (const [ending, script, expected] of [
  ["stops it twice", "await server.stop(); await server.stop();", [0, null]],
  ["forgets to stop it", "", [0, null]],
  ["is killed", "process.kill(process.pid, 'SIGKILL');", [null, "SIGKILL"]],
]) {
  test(`the node ends and leaves no files if the test process ${ending}`, { timeout: 180_000 }, async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "portcullis-test-"));
    t.after(() => rmSync(folder, { recursive: true }));
    const source = `
      import { startTestServer } from "Portcullis-SDK/testing";
      const server = await startTestServer();
      await server.createTenant();
      ${script}`;
    const env = { ...process.env, TMPDIR: folder, PORTCULLIS_CONFIG: join(folder, "absent.toml") };
    const child = spawn(process.execPath, ["--input-type=module", "--eval", source], { env, stdio: "inherit" });
    assert.deepEqual(await once(child, "exit"), expected);
    // `dev` removes its data only after its node has ended.
    while (existsSync(folder) && readdirSync(folder).length > 0) await sleep(20);
  });
}

test("a running node keeps running, and loses only the tenants of the server that stops", async (t) => {
  const data = mkdtempSync(join(tmpdir(), "portcullis-test-"));
  const [ready, caFile, keyFile] = ["ready.json", "node-1/tls/ca.crt", "admin.key"].map((name) => join(data, name));
  const flags = ["--secure", "--nodes=1", "--base-port=0", `--data-dir=${data}`, `--ready-file=${ready}`];
  const dev = spawn(process.env.PORTCULLIS_BIN ?? "portcullis", ["dev", ...flags], { stdio: "ignore" });
  const [exit, environment] = [once(dev, "exit"), process.env];
  t.after(async () => {
    process.env = environment;
    dev.kill();
    await exit;
    rmSync(data, { recursive: true });
  });
  while (!existsSync(ready) && dev.exitCode === null) await sleep(20);
  const endpoint = JSON.parse(readFileSync(ready, "utf8")).nodes[0].client;
  const apiKey = readFileSync(keyFile, "utf8");
  const admin = clientFor(t, { endpoints: [endpoint], caFile, apiKey }).stub(Tenants);
  const tenants = async () => (await admin.listTenants({})).tenants.filter(({ id }) => id.startsWith("test-"));

  const shared = { PORTCULLIS_BIN: "/absent", PORTCULLIS_TEST_ENDPOINT: endpoint, PORTCULLIS_CA_FILE: caFile };
  process.env = { ...shared, PORTCULLIS_API_KEY: apiKey };
  const first = await startTestServer();
  process.env = { ...shared, PORTCULLIS_API_KEY_FILE: keyFile };
  const second = await startTestServer();
  await first.createTenant({ schema: "definition user {}" });
  await admin.deleteTenant({ id: (await first.createTenant()).id });
  const kept = await second.createTenant();
  await first.stop();
  await first.stop();
  assert.deepEqual(
    (await tenants()).map(({ id }) => id),
    [kept.id],
  );
  await second.stop();
  assert.deepEqual(await tenants(), []);
});
