// Lookups that resume after the last message that was received, at any node.

import {
  create,
  type DescMessage,
  type DescMethodStreaming,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import { PortcullisError } from "./errors.js";
import { isResumable } from "./failure.js";
import { type Consistency, ConsistencySchema } from "./gen/portcullis/v1/common_pb.js";
import { withTimeout } from "./timeout.js";
import { type ClusterTransport, STREAM_TIMEOUT_MS } from "./transport.js";

/** How often a lookup is resumed without receiving a message. */
const RESUMPTIONS_MAX = 8;
/** How long to wait for the end of a stream after its last result. */
const END_TIMEOUT_MS = 100;

export async function* lookUp<I extends DescMessage, O extends DescMessage>(
  transport: ClusterTransport,
  method: DescMethodStreaming<I, O>,
  first: MessageInitShape<I> & { consistency?: Consistency },
  signal: AbortSignal | undefined,
): AsyncGenerator<MessageShape<O>, void> {
  let request: MessageInitShape<I> = first;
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
        const pageToken = (message as { nextPageToken?: string }).nextPageToken;
        if (!pageToken) {
          // Every result has arrived. Reading the end spares the node a reset, and its failure would change nothing.
          await withTimeout(stream.next(), END_TIMEOUT_MS, () => undefined).catch(() => undefined);
          return;
        }
        request = { ...first, pageToken, consistency: resumed(first.consistency) };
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
