// Lookups that resume after the last message that was received, at any node.

import {
  create,
  type DescMessage,
  type DescMethodStreaming,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import { optionalText } from "./arguments.js";
import { PortcullisError, usage } from "./errors.js";
import { isResumable } from "./failure.js";
import { type Consistency, ConsistencySchema } from "./gen/portcullis/v1/common_pb.js";
import type { LookupOptions } from "./requests.js";
import { withTimeout } from "./timeout.js";
import { type ClusterTransport, STREAM_TIMEOUT_MS } from "./transport.js";

/** How often a lookup is resumed without receiving a message. */
const RESUMPTIONS_MAX = 8;
/** How long to wait for the end of a stream after its last result. */
const END_TIMEOUT_MS = 100;

export interface PageOptions extends LookupOptions {
  pageSize: number;
  /** The `nextPageToken` of the previous page of the same lookup. */
  pageToken?: string;
}

/** A page of a lookup. Any page can be short or empty, and only the last has no `nextPageToken`. */
export interface Page<T> {
  items: T[];
  nextPageToken: string | undefined;
}

/** The fields that both lookups have. */
interface Lookup {
  consistency?: Consistency;
  strict?: boolean;
  pageSize?: number;
  pageToken?: string;
}

export function pageFields({ pageSize, pageToken }: PageOptions): { pageSize: number; pageToken: string } {
  // A node takes 0 for no limit.
  if (!Number.isInteger(pageSize) || pageSize <= 0) throw usage("`pageSize` must be a positive integer");
  return { pageSize, pageToken: optionalText("pageToken", pageToken) };
}

export async function pageOf<M extends { nextPageToken: string }, T>(
  messages: AsyncIterable<M>,
  unpack: (message: M) => T[],
): Promise<Page<T>> {
  const page: Page<T> = { items: [], nextPageToken: undefined };
  for await (const message of messages) {
    page.items.push(...unpack(message));
    page.nextPageToken = message.nextPageToken || undefined;
  }
  return page;
}

/** Streams a lookup. Unless `strict` is given, it is strict if the tenant has a schema. */
export async function* lookUp<I extends DescMessage, O extends DescMessage>(
  transport: ClusterTransport,
  method: DescMethodStreaming<I, O>,
  request: MessageInitShape<I> & Lookup,
  signal: AbortSignal | undefined,
): AsyncGenerator<MessageShape<O>, void> {
  let mayRelax = request.strict === undefined;
  try {
    for await (const message of resumable(transport, method, { ...request, strict: request.strict ?? true }, signal)) {
      // Starting again would repeat results.
      mayRelax = false;
      yield message;
    }
  } catch (error) {
    if (!(mayRelax && error instanceof PortcullisError && error.metadata.schema === "missing")) throw error;
    yield* resumable(transport, method, { ...request, strict: false }, signal);
  }
}

async function* resumable<I extends DescMessage, O extends DescMessage>(
  transport: ClusterTransport,
  method: DescMethodStreaming<I, O>,
  first: MessageInitShape<I> & Lookup,
  signal: AbortSignal | undefined,
): AsyncGenerator<MessageShape<O>, void> {
  let request: MessageInitShape<I> = first;
  let { pageSize } = first;
  let resumptions = 0;
  let progressedAt = performance.now();
  for (;;) {
    const stream = await transport.open(method, request, { signal });
    const next = (): Promise<MessageShape<O> | undefined> =>
      withTimeout(stream.next(), STREAM_TIMEOUT_MS, () => {
        throw new PortcullisError("unavailable", `\`${stream.node.label}\` did not end the lookup at its deadline`);
      });
    try {
      for (let message = await next(); message; message = await next()) {
        yield message;
        const part = message as { nextPageToken?: string; resources?: unknown[]; subjects?: unknown[] };
        const pageToken = part.nextPageToken;
        if (pageSize !== undefined) pageSize = Math.max(pageSize - (part.resources ?? part.subjects ?? []).length, 0);
        if (!pageToken || pageSize === 0) {
          // Every result has arrived. Reading the end spares the node a reset, and its failure would change nothing.
          await withTimeout(stream.next(), END_TIMEOUT_MS, () => undefined).catch(() => undefined);
          return;
        }
        const consistency = first.pageToken ? first.consistency : resumed(first.consistency);
        request = { ...first, pageToken, pageSize, consistency };
        resumptions = 0;
        progressedAt = performance.now();
      }
      return;
    } catch (error) {
      if (!(error instanceof PortcullisError) || !isResumable({ error })) throw error;
      if (resumptions++ === RESUMPTIONS_MAX || performance.now() - progressedAt >= STREAM_TIMEOUT_MS) throw error;
      // A result that was revoked after it was queued is not the node's fault.
      if (error.reason !== "ANSWER_CHANGING") transport.cluster.failed(stream.node);
    } finally {
      stream.close();
    }
  }
}

/** The token of a historical lookup holds its revision, and a mode beside it would check the results against the present. */
function resumed(consistency: Consistency | undefined): Consistency | undefined {
  const mode = consistency?.mode.case;
  if (mode === "atExact" || mode === "atExactTime") return undefined;
  return consistency ?? create(ConsistencySchema, { mode: { case: "linearizable", value: true } });
}
