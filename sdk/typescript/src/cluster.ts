// What a client knows about its cluster. The clients of several tenants share it.

import dns, { type LookupAddress } from "node:dns";
import net from "node:net";
import type { Target } from "./connection.js";
import { Node } from "./node.js";
import { withTimeout } from "./timeout.js";

export const CLUSTER_HEADER = "portcullis-cluster";

const LOOKUP_EVERY_MS = 30_000;
/** A failed attempt may mean that a node has moved. */
const LOOKUP_AFTER_FAILURE_MS = 1_000;
/** The number of decisions that earn one hedge. */
const HEDGE_COST = 10;
/** The number of hedges that can be saved up. */
const HEDGE_BURST = 100;

interface Endpoint {
  target: Target;
  nodes: Node[];
  isLookingUp: boolean;
}

export class Cluster {
  readonly #endpoints: Endpoint[];
  #nodes: readonly Node[];
  #lookedUpAt = -Infinity;
  /** Pending until the first lookup of every name has ended. */
  #firstLookups?: Promise<unknown>;
  #identity?: string;
  #hedgeDebt = 0;
  #isClosed = false;

  constructor(targets: readonly Target[]) {
    this.#endpoints = targets.map((target) => ({ target, nodes: [this.#newNode(target)], isLookingUp: false }));
    this.#nodes = this.#endpoints.flatMap(({ nodes }) => nodes);
  }

  /** The nodes, in the order of their endpoints. Each address of a DNS name is a node. There is at least one. */
  get nodes(): readonly Node[] {
    return this.#nodes;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** The identity to send with a call, so that a node of another cluster refuses it. */
  get identity(): string {
    return this.#identity ?? "any";
  }

  /** Starts the lookups that are due. Waits only for the first lookup of each name, which is one node until then. */
  async resolve(timeoutMs: number): Promise<void> {
    const isFirst = this.#lookedUpAt === -Infinity;
    const lookups = this.#lookUpIfOlder(LOOKUP_EVERY_MS);
    if (isFirst) this.#firstLookups = Promise.all(lookups).then(() => (this.#firstLookups = undefined));
    if (this.#firstLookups) await withTimeout(this.#firstLookups, timeoutMs, () => undefined);
  }

  failed(node: Node): void {
    node.failed();
    void this.#lookUpIfOlder(LOOKUP_AFTER_FAILURE_MS);
  }

  /** Adopts the first identity, and another only when all nodes report it, as after the cluster was recreated. */
  observe(node: Node, response: Headers | undefined): void {
    const identity = response?.get(CLUSTER_HEADER);
    if (!identity) return;
    node.cluster = identity;
    if (!this.#identity || this.#nodes.every(({ cluster }) => cluster === identity)) this.#identity = identity;
  }

  /** Describes two nodes that belong to different clusters, if there are any. */
  conflict(): string | undefined {
    const [first, ...others] = this.#nodes.filter(({ cluster }) => cluster);
    const second = others.find(({ cluster }) => cluster !== first?.cluster);
    if (!first || !second) return undefined;
    return `\`${first.label}\` and \`${second.label}\` belong to different clusters: give the endpoints of one cluster only`;
  }

  earnHedge(): void {
    this.#hedgeDebt = Math.max(this.#hedgeDebt - 1, 0);
  }

  /** Limits hedges to a share of the decisions, so that they cannot double the load on a cluster that is slow everywhere. */
  spendHedge(): boolean {
    if (this.#hedgeDebt + HEDGE_COST > HEDGE_COST * HEDGE_BURST) return false;
    this.#hedgeDebt += HEDGE_COST;
    return true;
  }

  close(): void {
    this.#isClosed = true;
    for (const connection of this.#nodes.flatMap(({ connections }) => connections)) connection.close();
  }

  #newNode(target: Target): Node {
    return new Node(target, ({ label }, cause) => {
      // Failover would hide the outage. With one node, the call's error reports it.
      if (this.#nodes.length === 1) return;
      process.emitWarning(`cannot reach the Portcullis node at ${label}: ${cause.message}`, {
        type: "PortcullisWarning",
        code: "PORTCULLIS_NODE_UNREACHABLE",
      });
    });
  }

  #lookUpIfOlder(ageMs: number): Promise<void>[] {
    const now = performance.now();
    if (now - this.#lookedUpAt < ageMs) return [];
    this.#lookedUpAt = now;
    // Lookups that hang must not pile up, because they occupy the thread pool that file access also needs.
    const names = this.#endpoints.filter(({ target, isLookingUp }) => !net.isIP(target.host) && !isLookingUp);
    return names.map(async (endpoint) => {
      endpoint.isLookingUp = true;
      // A failed lookup keeps the known addresses. Without any, connecting reports the error.
      const addresses = await dns.promises.lookup(endpoint.target.host, { all: true }).catch(() => undefined);
      endpoint.isLookingUp = false;
      if (addresses && !this.#isClosed) this.#setAddresses(endpoint, addresses);
    });
  }

  /** Replaces the nodes of one endpoint. Those whose address remains keep their connections. */
  #setAddresses(endpoint: Endpoint, found: readonly LookupAddress[]): void {
    const distinct = [...new Set(found.map(({ address }) => address))];
    // One IPv4 and one IPv6 address, as `localhost` has, are the same host.
    const isOneHost = new Set(distinct.map((address) => net.isIP(address))).size === distinct.length;
    const before = endpoint.nodes;
    endpoint.nodes = (isOneHost ? [undefined] : distinct).map(
      (address) =>
        before.find(({ target }) => target.address === address) ?? this.#newNode({ ...endpoint.target, address }),
    );
    const gone = before.filter((node) => !endpoint.nodes.includes(node));
    for (const connection of gone.flatMap(({ connections }) => connections)) connection.retire();
    this.#nodes = this.#endpoints.flatMap(({ nodes }) => nodes);
  }
}
