// Runs a real node for the tests of an application, with any test runner.

import { type ChildProcess, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { known } from "./arguments.js";
import { Client } from "./client.js";
import { Tenants } from "./gen/portcullis/v1/tenants_pb.js";
import { duration } from "./options.js";
import { withTimeout } from "./timeout.js";

const START_TIMEOUT_MS = 60_000;
const STOP_TIMEOUT_MS = 20_000;
const POLL_EVERY_MS = 20;
/**
 * Runs a command until the shell's input ends. That also happens if the test process crashes or is killed, when no hook
 * of a test runner would run.
 */
const SUPERVISOR = `
exec 3<&0
"$@" 3<&- & command=$!
{ read -r _ <&3; kill $command; } & watcher=$!
wait $command; status=$?
kill $watcher 2>/dev/null
exit $status`;

export interface TestServerOptions {
  /** Defaults to the variable `PORTCULLIS_BIN`, or else `portcullis` on the path. */
  binary?: string;
  /** Defaults to 60,000. */
  startTimeoutMs?: number;
}

export interface TestTenant {
  id: string;
  client: Client;
}

export interface TestServer {
  endpoints: string[];
  /** Creates an empty tenant, so that tests do not see each other's data. */
  createTenant: (options?: { schema?: string }) => Promise<TestTenant>;
  /** Stops the node and removes its data. Without this call, that happens when the process ends. */
  stop: () => Promise<void>;
}

interface Ready {
  nodes: { client: string; pid: number }[];
}

/** Starts `portcullis dev` with one node on free ports, and waits until it is ready. */
export async function startTestServer(options: TestServerOptions = {}): Promise<TestServer> {
  known(options, ["binary", "startTimeoutMs"]);
  const binary = options.binary ?? process.env.PORTCULLIS_BIN ?? "portcullis";
  const timeoutMs = duration("startTimeoutMs", options.startTimeoutMs ?? START_TIMEOUT_MS);
  const folder = mkdtempSync(join(tmpdir(), "portcullis-test-"));
  const [readyFile, logFile] = [join(folder, "ready.json"), join(folder, "dev.log")];
  const dev = new Supervised([binary, "dev", "--nodes", "1", "--base-port", "0", "--ready-file", readyFile], logFile);
  let ready;
  try {
    const deadline = performance.now() + timeoutMs;
    while (!existsSync(readyFile)) {
      if (dev.hasExited || performance.now() > deadline) {
        const problem = dev.hasExited ? "exited" : `was not ready within ${String(timeoutMs)} ms`;
        await dev.stop([]);
        const log = readFileSync(logFile, "utf8");
        throw new Error(`\`${binary} dev\` ${problem}: check PORTCULLIS_BIN or the path\n${log}`);
      }
      await sleep(POLL_EVERY_MS);
    }
    ready = JSON.parse(readFileSync(readyFile, "utf8")) as Ready;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
  const { nodes } = ready;
  const endpoints = nodes.map((node) => node.client);
  const client = new Client({ endpoints });
  const clients = [client];
  return {
    endpoints,
    async createTenant(tenantOptions = {}) {
      known(tenantOptions, ["schema"]);
      const id = `test-${randomUUID()}`;
      await client.stub(Tenants).createTenant({ id });
      // Each has its own connections, so that a test may close its client.
      const tenant = { id, client: new Client({ endpoints, tenant: id }) };
      clients.push(tenant.client);
      if (tenantOptions.schema !== undefined) await tenant.client.writeSchema(tenantOptions.schema);
      return tenant;
    },
    async stop() {
      for (const each of clients) each.close();
      await dev.stop(nodes.map(({ pid }) => pid));
    },
  };
}

/** A command that does not outlive this process, and does not keep it alive. */
class Supervised {
  hasExited = false;
  readonly #shell: ChildProcess;
  readonly #exit: Promise<boolean>;

  constructor(command: string[], logFile: string) {
    // The developer's own settings, such as a data folder or TLS, must not reach the test's node.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("PORTCULLIS_")));
    const log = openSync(logFile, "w");
    this.#shell = spawn("/bin/sh", ["-c", SUPERVISOR, "sh", ...command], {
      env,
      detached: true,
      stdio: ["pipe", log, log],
    });
    closeSync(log);
    this.#shell.unref();
    (this.#shell.stdin as Socket | null)?.unref();
    this.#exit = new Promise((resolve) => {
      const onExit = (): void => {
        resolve((this.hasExited = true));
      };
      this.#shell.once("exit", onExit).once("error", onExit);
    });
  }

  /** Ends the command. If it hangs, kills it and its children, which have their own process groups. */
  async stop(children: number[]): Promise<void> {
    this.#shell.stdin?.destroy();
    const { pid } = this.#shell;
    if ((await withTimeout(this.#exit, STOP_TIMEOUT_MS, () => false)) || pid === undefined) return;
    for (const target of [...children, -pid]) {
      try {
        process.kill(target, "SIGKILL");
      } catch {
        // It has ended meanwhile.
      }
    }
    await withTimeout(this.#exit, STOP_TIMEOUT_MS, () => false);
  }
}
