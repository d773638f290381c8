// Runs one call as a series of attempts on different nodes.
//
// After a failure, the next attempt goes at once to a node that the call has not tried, and backoff begins only when it
// has tried all. A decision is also hedged: if its node is slow, a second attempt runs beside the first, and the first
// response wins. A removal that has reached a node gets a later deadline, but its attempts stay as short as others.

import type { Cluster } from "./cluster.js";
import { PortcullisError, usage } from "./errors.js";
import { afterUncertainAttempt, changedNothing, type Failure, failureOf, isMismatch } from "./failure.js";
import { HEDGE_DELAY_MIN_MS, type Node } from "./node.js";

/** The backoff between attempts. It doubles, and half of it is random jitter. */
const PAUSE_MIN_MS = 10;
const PAUSE_MAX_MS = 500;
/** One attempt may use this share of the remaining time, so that an unresponsive node leaves time to try another. */
const ATTEMPT_SHARE = 1 / 2;
/** An attempt needs this share of the call's timeout. A shorter one would time out and hide the previous error. */
const LAST_ATTEMPT_SHARE = 1 / 10;
/** An attempt that used up its time counts as this many, so that nodes that fail quickly are retried first. */
const TIMEOUT_WEIGHT = 4;

export interface Policy {
  tenant: string;
  /** The `performance.now()` from which the timeouts count. */
  began: number;
  timeoutMs: number;
  /** Set for a removal. */
  removalTimeoutMs?: number;
  isHedged?: boolean;
  isWrite?: boolean;
  isRetryable: (failure: Failure) => boolean;
  signal?: AbortSignal;
}

export interface Attempt {
  node: Node;
  began: number;
  timeoutMs: number;
  /** It is aborted if the attempt is abandoned. For the attempt that succeeds, that is left to the caller. */
  controller: AbortController;
}

export type Send<T> = (attempt: Attempt) => Promise<T>;

/** Attempts a call until it succeeds, fails for good or times out. */
export function withFailover<T extends { header: Headers }>(
  cluster: Cluster,
  policy: Policy,
  send: Send<T>,
): Promise<T> {
  return new Promise((resolve, reject) => {
    new Call(cluster, policy, send, resolve, reject).begin();
  });
}

class Call<T extends { header: Headers }> {
  #deadline: number;
  #pauseMs = PAUSE_MIN_MS;
  /** The timer of the next attempt, if one is scheduled. */
  #next?: NodeJS.Timeout;
  /** The attempts in flight with their timers, earliest first. There are at most two. */
  readonly #running = new Map<Attempt, NodeJS.Timeout>();
  readonly #failures = new Map<Node, number>();
  #last?: Failure;
  /** The error of a failed handshake, which explains more than the timeout or refusal that may follow it. */
  #handshakeError?: PortcullisError;
  #mayBeApplied = false;

  constructor(
    private readonly cluster: Cluster,
    private readonly policy: Policy,
    private readonly send: Send<T>,
    private readonly resolve: (response: T) => void,
    private readonly reject: (error: unknown) => void,
  ) {
    this.#deadline = policy.began + policy.timeoutMs;
  }

  begin(): void {
    this.policy.signal?.throwIfAborted();
    this.policy.signal?.addEventListener("abort", this.#onAbort);
    if (this.policy.isHedged) this.cluster.earnHedge();
    this.#start();
  }

  readonly #onAbort = (): void => {
    this.#end();
    this.reject(this.policy.signal?.reason);
  };

  #start(): void {
    if (this.cluster.isClosed) {
      this.#fail(usage("the client is closed"));
      return;
    }
    const now = performance.now();
    const node = this.#choose(now);
    if (!node) return;
    const isOnlyNode = this.cluster.nodes.length === 1;
    if (this.#running.size > 0) {
      if (this.#isTooLate(now)) return;
      if (!this.cluster.spendHedge()) {
        this.#schedule(HEDGE_DELAY_MIN_MS);
        return;
      }
    } else if (this.policy.isHedged && !isOnlyNode) {
      this.#schedule(node.hedgeDelayMs);
    }
    node.attempted(now);
    const leftMs = Math.min(this.#deadline - now, this.policy.timeoutMs);
    const timeoutMs = Math.max(Math.ceil(isOnlyNode ? leftMs : leftMs * ATTEMPT_SHARE), 1);
    const attempt = { node, began: now, timeoutMs, controller: new AbortController() };
    const timer = setTimeout(() => {
      const message = `\`${node.label}\` did not answer within ${String(timeoutMs)} ms`;
      this.#onFailure(attempt, { error: new PortcullisError("unavailable", message) });
    }, timeoutMs);
    this.#running.set(attempt, timer);
    this.send(attempt).then(
      (response) => {
        this.#onResponse(attempt, response);
      },
      (error: unknown) => {
        this.#onFailure(attempt, failureOf(error));
      },
    );
  }

  /**
   * Prefers the nodes that failed least in this call, then those not avoided, then those that do not forward the
   * tenant's calls, then the leader, then the nearest.
   */
  #choose(now: number): Node | undefined {
    const leader = this.#last?.response?.get("portcullis-leader");
    const busy = [...this.#running.keys()].map(({ node }) => node);
    const criteria = [
      (node: Node) => this.#failures.get(node) ?? 0,
      (node: Node) => Number(node.isAvoided(now)),
      (node: Node) => Number(node.forwards(this.policy.tenant, now)),
      (node: Node) => Number(node.label !== leader),
      (node: Node) => node.latencyMs,
    ];
    const compare = (a: Node, b: Node): number => criteria.reduce((order, rank) => order || rank(a) - rank(b), 0);
    return this.cluster.nodes.filter((node) => !busy.includes(node)).sort(compare)[0];
  }

  #onResponse(attempt: Attempt, response: T): void {
    if (!this.#running.has(attempt)) return;
    const { node, began } = attempt;
    this.#blameOvertaken(attempt);
    this.#remove(attempt);
    this.cluster.observe(node, response.header);
    node.recordForwarding(this.policy.tenant, response.header.has("portcullis-forwarded"));
    node.answered(performance.now() - began, this.policy.isHedged ?? false);
    this.#end();
    this.resolve(response);
  }

  #onFailure(attempt: Attempt, failure: Failure): void {
    if (!this.#running.has(attempt)) return;
    const { node, began, timeoutMs, controller } = attempt;
    const isTransient = this.policy.isRetryable(failure) || isMismatch(failure);
    // The extra attempt may be what exceeded the limit, so the other one decides.
    const isFinal = !isTransient && !(failure.error.kind === "resource_exhausted" && this.#running.size > 1);
    if (isFinal) this.#blameOvertaken(attempt);
    this.#remove(attempt);
    controller.abort();
    this.cluster.observe(node, failure.response);
    if (this.policy.isWrite && !changedNothing(failure)) this.#mayBeApplied = true;
    if (isFinal) {
      if (failure.error.kind === "unavailable") this.cluster.failed(node);
      else node.refused();
      this.#fail(failure.error);
    } else if (isTransient) {
      this.cluster.failed(node);
      const weight = performance.now() - began >= timeoutMs / 2 ? TIMEOUT_WEIGHT : 1;
      this.#failures.set(node, (this.#failures.get(node) ?? 0) + weight);
      this.#retry(failure);
    }
  }

  #retry(failure: Failure): void {
    this.#last = failure;
    if (failure.unsent?.isHandshake) this.#handshakeError = failure.error;
    // A wrong address or a wrong TLS setting is reported at the usual timeout.
    const isReached = (failure.unsent?.isHung ?? true) && !isMismatch(failure);
    if (isReached) this.#deadline = Math.max(this.#deadline, this.policy.began + (this.policy.removalTimeoutMs ?? 0));
    const now = performance.now();
    const node = this.#choose(now);
    let pauseMs = 0;
    if (!node || this.#failures.has(node)) {
      pauseMs = (this.#pauseMs * (1 + Math.random())) / 2;
      this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MAX_MS);
    }
    clearTimeout(this.#next);
    if (this.#isTooLate(now + pauseMs)) {
      if (this.#running.size === 0) this.#fail(this.#gaveUp(failure));
    } else if (pauseMs > 0) {
      this.#schedule(pauseMs);
    } else {
      this.#start();
    }
  }

  #gaveUp(last: Failure): PortcullisError {
    // A mismatch means that the client's own cluster is not responding, so it is not reported as a refusal.
    if (last.error.reason !== "" && !isMismatch(last)) return last.error;
    const cause = this.#handshakeError ?? last.error;
    const nodes = this.cluster.nodes.map(({ label }) => label).join(",");
    const waitedMs = String(Math.round(this.#deadline - this.policy.began));
    const message = `no node could be reached at ${nodes} within ${waitedMs} ms: ${this.cluster.conflict() ?? cause.message}`;
    return new PortcullisError("unavailable", message, { cause });
  }

  /** Counts it as a failure of a node that a later attempt was answered first. */
  #blameOvertaken(winner: Attempt): void {
    const [first] = this.#running.keys();
    if (first && first !== winner) this.cluster.failed(first.node);
  }

  #isTooLate(at: number): boolean {
    return at + this.policy.timeoutMs * LAST_ATTEMPT_SHARE >= this.#deadline;
  }

  #schedule(delayMs: number): void {
    this.#next = setTimeout(() => {
      this.#start();
    }, delayMs);
  }

  #remove(attempt: Attempt): void {
    clearTimeout(this.#running.get(attempt));
    this.#running.delete(attempt);
  }

  #fail(error: PortcullisError): void {
    this.#end();
    this.reject(this.#mayBeApplied ? afterUncertainAttempt(error) : error);
  }

  #end(): void {
    clearTimeout(this.#next);
    this.policy.signal?.removeEventListener("abort", this.#onAbort);
    for (const attempt of this.#running.keys()) {
      this.#remove(attempt);
      attempt.controller.abort();
    }
  }
}
