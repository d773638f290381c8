// A Connect transport for a whole cluster. The typed methods and the generated stubs both call through it.

import {
  create,
  type DescMessage,
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { Code, type StreamResponse, type Transport, type UnaryResponse } from "@connectrpc/connect";
import { randomUUID } from "node:crypto";
import { type Cluster, CLUSTER_HEADER } from "./cluster.js";
import { messageOf, PortcullisError, usage } from "./errors.js";
import { type Attempt, type Policy, withFailover } from "./failover.js";
import { changedNothing, failureOf, isMismatch, isResumable, isRetryable, requireSmall } from "./failure.js";
import { type WriteOptions, WriteOptionsSchema } from "./gen/portcullis/v1/common_pb.js";
import { Credentials } from "./gen/portcullis/v1/credentials_pb.js";
import {
  isDecision,
  isRemoval,
  isRepeatableWrite,
  isWatch,
  isWrite,
  takesGeneratedKey,
  takesTenant,
} from "./methods.js";
import { credential, duration, type Settings } from "./options.js";
import { Stream } from "./stream.js";
import { Target } from "./strict.js";
import { withTimeout } from "./timeout.js";

/** The default deadline of a response stream other than a watch. */
export const STREAM_TIMEOUT_MS = 5 * 60_000;
/** The default deadline of a request stream, such as an import. */
const REQUEST_STREAM_TIMEOUT_MS = 7 * 24 * 3_600_000;
/** The share of a call's timeout that the first lookup of a name may use. */
const LOOKUP_SHARE = 1 / 4;

type HeadersInit = ConstructorParameters<typeof Headers>[0];

export interface StreamOptions {
  signal?: AbortSignal;
  /** The deadline of the whole stream. */
  timeoutMs?: number;
  headers?: HeadersInit;
}

export class ClusterTransport implements Transport {
  constructor(
    readonly cluster: Cluster,
    readonly settings: Settings,
  ) {}

  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    header: HeadersInit,
    input: MessageInitShape<I>,
  ): Promise<UnaryResponse<I, O>> {
    const request = this.#complete(method, input);
    const policy = { ...this.#policy(request, signal), isHedged: isDecision(method), isWrite: isWrite(method) };
    if (timeoutMs !== undefined) policy.timeoutMs = duration("timeoutMs", timeoutMs);
    if (policy.isWrite && !isRepeatableWrite(method)) {
      policy.isRetryable = (failure) => isRetryable(failure) && changedNothing(failure);
    } else if (timeoutMs === undefined && isRemoval(method, request)) {
      policy.removalTimeoutMs = this.settings.removalTimeoutMs;
    }
    const target = new Target(method, request);
    const headers = await this.#prepare(policy, header);
    const { response, sent } = await withFailover(this.cluster, policy, async ({ node, controller, timeoutMs }) => {
      const sent = { monotonic: performance.now(), wall: Date.now() };
      const response = await node.calls
        .unary(target.method, controller.signal, undefined, this.#stamp(headers, timeoutMs), request)
        .catch(target.explain);
      return { header: response.header, response, sent };
    });
    // The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
    const ageMs = Math.max(performance.now() - sent.monotonic, Date.now() - sent.wall - 1);
    const maxAgeMs = this.settings.maxDecisionAgeMs;
    if (policy.isHedged && ageMs > maxAgeMs) {
      const message = `the decision is ${ageMs.toFixed(1)} ms old and the maximum age is ${String(maxAgeMs)} ms: retry the request`;
      throw new PortcullisError("too_old", message);
    }
    return response;
  }

  async stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    headers: HeadersInit,
    input: AsyncIterable<MessageInitShape<I>>,
  ): Promise<StreamResponse<I, O>> {
    const options = {
      signal,
      headers,
      timeoutMs: timeoutMs === undefined ? undefined : duration("timeoutMs", timeoutMs),
    };
    if (method.methodKind !== "server_streaming")
      return (await this.#openRequestStream(method, input, options)).response();
    for await (const request of input) return (await this.#openResponseStream(method, request, options)).response();
    throw usage("the call has no request");
  }

  /** Opens a response stream at a node that accepts it. */
  async open<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    input: MessageInitShape<I>,
    options: StreamOptions,
  ): Promise<Stream<I, O>> {
    const request = this.#complete(method, input);
    const policy = this.#policy(request, options.signal);
    policy.timeoutMs = Math.min(policy.timeoutMs, options.timeoutMs ?? Infinity);
    if (isWatch(method)) policy.isRetryable = isResumable;
    const target = new Target(method, request);
    const headers = await this.#prepare(policy, options.headers);
    const stream = await withFailover(this.cluster, policy, async (attempt) => {
      const deadlineMs = isWatch(method) ? attempt.timeoutMs : (options.timeoutMs ?? STREAM_TIMEOUT_MS);
      const stamped = this.#stamp(headers, deadlineMs);
      const opened = await this.#send(target.method, once(request), attempt, stamped).catch(target.explain);
      // A watch begins with a message at once, whereas a lookup may work for long before its first result.
      if (isWatch(method) && !(await opened.peek())) {
        throw new PortcullisError("unavailable", "the node ended the watch without an error status");
      }
      return opened;
    });
    stream.bind(options.signal, options.timeoutMs);
    return stream;
  }

  /** Like {@link open}, but asks another node if the stream fails before its first message. */
  async #openResponseStream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    input: MessageInitShape<I>,
    options: StreamOptions,
  ): Promise<Stream<I, O>> {
    for (let others = this.cluster.nodes.length - 1; ; others--) {
      const stream = await this.open(method, input, options);
      try {
        await stream.peek();
        return stream;
      } catch (thrown) {
        options.signal?.throwIfAborted();
        const failure = failureOf(thrown);
        const isOver = stream.hasTimedOut || failure.error.code === Code.DeadlineExceeded;
        if (others <= 0 || isOver || !isResumable(failure)) throw failure.error;
        this.cluster.failed(stream.node);
      }
    }
  }

  /** The requests cannot be sent twice, so the stream goes to a node that has just responded, and is not repeated. */
  async #openRequestStream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    input: AsyncIterable<MessageInitShape<I>>,
    { signal, timeoutMs, headers: given }: StreamOptions,
  ): Promise<Stream<I, O>> {
    const policy = this.#policy({}, signal);
    const headers = await this.#prepare(policy, given);
    const { node } = await withFailover(this.cluster, policy, async ({ node, controller, timeoutMs }) => {
      const stamped = this.#stamp(headers, timeoutMs);
      try {
        const { tenant } = policy;
        return {
          node,
          ...(await node.streams.unary(Credentials.method.whoAmI, controller.signal, undefined, stamped, { tenant })),
        };
      } catch (thrown) {
        const failure = failureOf(thrown);
        if (isRetryable(failure) || isMismatch(failure)) throw thrown;
        return { node, header: new Headers() };
      }
    });
    const controller = new AbortController();
    const abort = (): void => {
      controller.abort();
    };
    signal?.throwIfAborted();
    signal?.addEventListener("abort", abort);
    try {
      const stamped = this.#stamp(headers, timeoutMs ?? REQUEST_STREAM_TIMEOUT_MS);
      const stream = await this.#send(method, this.#completeAll(method, input), { node, controller }, stamped);
      stream.bind(signal, timeoutMs);
      return stream;
    } catch (thrown) {
      signal?.throwIfAborted();
      throw failureOf(thrown).error;
    } finally {
      signal?.removeEventListener("abort", abort);
    }
  }

  async #send<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    requests: AsyncIterable<MessageInitShape<I>>,
    { node, controller }: Pick<Attempt, "node" | "controller">,
    headers: Headers,
  ): Promise<Stream<I, O>> {
    return new Stream(
      node,
      controller,
      await node.streams.stream(method, controller.signal, undefined, headers, requests),
    );
  }

  async *#completeAll<I extends DescMessage>(
    method: DescMethod & { input: I },
    inputs: AsyncIterable<MessageInitShape<I>>,
  ): AsyncGenerator<MessageInitShape<I>> {
    let isFirst = true;
    for await (const input of inputs) {
      // Each check names its own tenant, whereas the first message of an import speaks for all.
      yield isFirst || method.name === "StreamCheck" ? this.#complete(method, input) : input;
      isFirst = false;
    }
  }

  /** Returns a copy of the request with the client's tenant and an idempotency key, unless it has its own. */
  #complete<I extends DescMessage>(method: DescMethod & { input: I }, input: MessageInitShape<I>): MessageShape<I> {
    try {
      const request: MessageShape<I> = { ...create<I>(method.input, input) };
      if (takesTenant(method) && tenantOf(request) === "") Object.assign(request, { tenant: this.settings.tenant });
      const options = writeOptionsOf(request) ?? create(WriteOptionsSchema);
      if (method.methodKind === "unary" && takesGeneratedKey(method) && options.idempotencyKey === "") {
        Object.assign(request, { options: { ...options, idempotencyKey: randomUUID() } });
      }
      // Connect reports a request that it cannot encode like a broken connection, which would be retried.
      toBinary<I>(method.input, request);
      return request;
    } catch (error) {
      throw usage(`the request of ${method.name} is malformed: ${messageOf(error)}`, error);
    }
  }

  #policy(request: object, signal: AbortSignal | undefined): Policy {
    const { tenant, timeoutMs } = this.settings;
    return { tenant: tenantOf(request) || tenant, began: performance.now(), timeoutMs, isRetryable, signal };
  }

  /** Resolves names, and returns the headers that all attempts of a call share. */
  async #prepare({ timeoutMs, signal }: Policy, given: HeadersInit): Promise<Headers> {
    signal?.throwIfAborted();
    const headers = new Headers(given);
    if (headers.has("authorization") && !this.settings.isSecure)
      throw usage("a credential is sent over TLS only: give `caFile`");
    const resolved = this.cluster.resolve(timeoutMs * LOOKUP_SHARE);
    const { token, actingFor } = this.settings;
    if (actingFor !== undefined) headers.set("portcullis-as", actingFor);
    if (token && !headers.has("authorization")) {
      let value;
      try {
        value = await withTimeout(Promise.resolve(token()), timeoutMs, () => {
          throw new Error(`it did not return within ${String(timeoutMs)} ms`);
        });
      } catch (cause) {
        throw new PortcullisError("unavailable", `the token callback failed: ${messageOf(cause)}`, { cause });
      }
      headers.set("authorization", `Bearer ${credential(value)}`);
    }
    requireSmall(headers);
    await resolved;
    return headers;
  }

  /** Returns the headers of one attempt. The deadline is set here, because Connect would also end a watch at it. */
  #stamp(shared: Headers, timeoutMs: number): Headers {
    const headers = new Headers(shared);
    // gRPC allows eight digits.
    const timeout = timeoutMs < 1e7 ? `${String(Math.ceil(timeoutMs))}m` : `${String(Math.ceil(timeoutMs / 1e3))}S`;
    headers.set("grpc-timeout", timeout);
    if (this.cluster.nodes.length > 1) headers.set(CLUSTER_HEADER, this.cluster.identity);
    return headers;
  }
}

function tenantOf(request: object): string {
  return (request as { tenant?: string }).tenant ?? "";
}

function writeOptionsOf(request: object): WriteOptions | undefined {
  return (request as { options?: WriteOptions }).options;
}

// eslint-disable-next-line @typescript-eslint/require-await -- Connect takes requests only as an asynchronous iterable.
async function* once<T>(value: T): AsyncGenerator<T> {
  yield value;
}
