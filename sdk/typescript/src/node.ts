// One node: its connections, its latency and its recent failures.

import type { Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import net from "node:net";
import { Connection, type ConnectionError, type Target } from "./connection.js";

/** The shortest wait for a decision before a second node is asked. */
export const HEDGE_DELAY_MIN_MS = 20;
/** How long other nodes are preferred after a failure. It doubles with each trial. */
const AVOID_MIN_MS = 2_000;
const AVOID_MAX_MS = 30_000;
/** After this time, a node that forwarded a tenant's call is tried again, because it may have joined the shard. */
const FORWARDED_FOR_MS = 300_000;
const FORWARDED_TENANTS_MAX = 16_384;
/** A few responses cannot be split into messages of 4 MiB. */
const MESSAGE_BYTES_MAX = 256 * 1024 * 1024;

export class Node {
  readonly target: Target;
  /** The `host:port` that the client connects to. */
  readonly label: string;
  readonly calls: Transport;
  /** Streams have their own connection, so that long or unread ones do not use up the limits that checks need. */
  readonly streams: Transport;
  readonly connections: readonly [Connection, Connection];
  /** The cluster identity that the node reported last. */
  cluster?: string;
  /** The moving average of the latency of all calls. It is zero before the first response. */
  #latencyMs = 0;
  /** The same for decisions only, which are much faster than writes. */
  #decisionLatencyMs = 0;
  /** Set from a failure to the next response. */
  #avoided?: { until: number; periodMs: number };
  readonly #forwardsUntil = new Map<string, number>();
  #isUnreachable = false;

  /** `onUnreachable` is called for the first failure to connect of each outage. */
  constructor(target: Target, onUnreachable: (node: Node, cause: ConnectionError) => void) {
    const host = target.address ?? target.host;
    this.target = target;
    this.label = `${net.isIPv6(host) ? `[${host}]` : host}:${String(target.port)}`;
    const onOpen = (error?: ConnectionError): void => {
      if (error && !this.#isUnreachable) onUnreachable(this, error);
      this.#isUnreachable = error !== undefined;
    };
    this.connections = [new Connection(target, onOpen), new Connection(target, onOpen)];
    this.calls = transportOn(this.connections[0], target);
    this.streams = transportOn(this.connections[1], target);
  }

  get latencyMs(): number {
    return this.#latencyMs;
  }

  get hedgeDelayMs(): number {
    return Math.max(2 * this.#decisionLatencyMs, HEDGE_DELAY_MIN_MS);
  }

  isAvoided(now: number): boolean {
    return this.#avoided !== undefined && now < this.#avoided.until;
  }

  forwards(tenant: string, now: number): boolean {
    return now < (this.#forwardsUntil.get(tenant) ?? 0);
  }

  /** Records the start of an attempt. If it is the trial of a node that had failed, other calls keep away meanwhile. */
  attempted(now: number): void {
    if (this.#avoided && !this.isAvoided(now)) this.#avoid(Math.min(2 * this.#avoided.periodMs, AVOID_MAX_MS));
  }

  answered(tookMs: number, isDecision: boolean): void {
    const average = (old: number): number => (old === 0 ? tookMs : (7 * old + tookMs) / 8);
    this.#avoided = undefined;
    this.#latencyMs = average(this.#latencyMs);
    if (isDecision) this.#decisionLatencyMs = average(this.#decisionLatencyMs);
  }

  recordForwarding(tenant: string, isForwarded: boolean): void {
    if (this.#forwardsUntil.size >= FORWARDED_TENANTS_MAX) this.#forwardsUntil.clear();
    if (isForwarded) this.#forwardsUntil.set(tenant, performance.now() + FORWARDED_FOR_MS);
    else this.#forwardsUntil.delete(tenant);
  }

  /** Records an error that any node would have returned. */
  refused(): void {
    this.#avoided = undefined;
  }

  failed(): void {
    this.#avoid(this.#avoided?.periodMs ?? AVOID_MIN_MS);
  }

  #avoid(periodMs: number): void {
    this.#avoided = { until: performance.now() + periodMs, periodMs };
  }
}

function transportOn(connection: Connection, { interceptors }: Target): Transport {
  return createGrpcTransport({
    baseUrl: connection.authority,
    sessionManager: connection,
    readMaxBytes: MESSAGE_BYTES_MAX,
    acceptCompression: [],
    interceptors,
  });
}
