import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startTestServer } from "Portcullis-SDK/testing";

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
