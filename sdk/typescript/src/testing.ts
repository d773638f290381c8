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
import { PortcullisError } from "./errors.js";
import { Tenants } from "./gen/portcullis/v1/tenants_pb.js";
import { type ClientOptions, duration } from "./options.js";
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
  /** Defaults to the variable `PORTCULLIS_BIN`, or else `portcullis` on the path. Overrides `PORTCULLIS_TEST_ENDPOINT`. */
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
  /**
   * Stops the node and removes its data. Without this call, that happens when the process ends. The node at
   * `PORTCULLIS_TEST_ENDPOINT` keeps running, and only this call deletes the tenants that were created there.
   */
  stop: () => Promise<void>;
}

interface Ready {
  nodes: { client: string; pid: number }[];
}

/**
 * Starts `portcullis dev` with one node on free ports, and waits until it is ready. If `PORTCULLIS_TEST_ENDPOINT` is set,
 * uses the node that is running there, with `PORTCULLIS_CA_FILE`, and `PORTCULLIS_API_KEY` or `PORTCULLIS_API_KEY_FILE`.
 */
export async function startTestServer(options: TestServerOptions = {}): Promise<TestServer> {
  known(options, ["binary", "startTimeoutMs"]);
  const binary = options.binary ?? process.env.PORTCULLIS_BIN ?? "portcullis";
  const timeoutMs = duration("startTimeoutMs", options.startTimeoutMs ?? START_TIMEOUT_MS);
  const endpoint = variable("PORTCULLIS_TEST_ENDPOINT");
  if (endpoint !== undefined && options.binary === undefined) return attach(endpoint);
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
  return serverAt({ endpoints: nodes.map((node) => node.client) }, () => dev.stop(nodes.map(({ pid }) => pid)));
}

function attach(endpoint: string): TestServer {
  const keyFile = variable("PORTCULLIS_API_KEY_FILE");
  const apiKey = variable("PORTCULLIS_API_KEY") ?? (keyFile === undefined ? undefined : readFileSync(keyFile, "utf8"));
  const options = { endpoints: endpoint.split(","), caFile: variable("PORTCULLIS_CA_FILE"), apiKey };
  return serverAt(options, async (client, tenants) => {
    for (const id of tenants) {
      try {
        await client.stub(Tenants).deleteTenant({ id });
      } catch (error) {
        if (!(error instanceof PortcullisError && error.kind === "not_found")) throw error;
      }
    }
  });
}

function variable(name: string): string | undefined {
  return process.env[name] === "" ? undefined : process.env[name];
}

function serverAt(options: ClientOptions, cleanUp: (client: Client, tenants: string[]) => Promise<void>): TestServer {
  const client = new Client(options);
  const clients = [client];
  const tenants: string[] = [];
  let stopped: Promise<void> | undefined;
  return {
    endpoints: [...options.endpoints],
    async createTenant(tenantOptions = {}) {
      known(tenantOptions, ["schema"]);
      const id = `test-${randomUUID()}`;
      await client.stub(Tenants).createTenant({ id });
      tenants.push(id);
      // Each has its own connections, so that a test may close its client.
      const tenant = { id, client: new Client({ ...options, tenant: id }) };
      clients.push(tenant.client);
      if (tenantOptions.schema !== undefined) await tenant.client.writeSchema(tenantOptions.schema);
      return tenant;
    },
    async stop() {
      for (const each of clients.splice(1)) each.close();
      await (stopped ??= cleanUp(client, tenants).finally(() => {
        client.close();
      }));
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
