// Watches that resume on another node after a failure.

import { durationMs } from "@bufbuild/protobuf/wkt";
import { PortcullisError } from "./errors.js";
import { isResumable } from "./failure.js";
import { type Change, Watch, type WatchRequest, type WatchResponse } from "./gen/portcullis/v1/watch_pb.js";
import { withTimeout } from "./timeout.js";
import type { ClusterTransport } from "./transport.js";

const CHECKPOINT_DEFAULT_MS = 1_000;
/** How long a stream may be silent, beyond the checkpoint interval, before the client switches to another node. */
const SILENCE_MAX_MS = 5_000;

/** The changes of one commit, or a checkpoint, which has none. */
export type WatchEvent = WatchResponse & {
  /** Pass it as `since` to continue after this event. */
  token: string;
};

export async function* watch(
  transport: ClusterTransport,
  request: WatchRequest,
  signal: AbortSignal | undefined,
): AsyncGenerator<WatchEvent, void> {
  const silenceMs =
    (request.checkpointEvery ? durationMs(request.checkpointEvery) : CHECKPOINT_DEFAULT_MS) + SILENCE_MAX_MS;
  let { since } = request;
  for (;;) {
    const stream = await transport.open(Watch.method.watchInParts, { ...request, since }, { signal });
    // The parts of an incomplete commit are dropped with their stream, because the next one repeats them.
    let parts: Change[][] = [];
    try {
      for (;;) {
        const part = await withTimeout(stream.next(), silenceMs, () => undefined);
        if (!part?.response?.position) break;
        parts.push(part.response.changes);
        if (part.more) continue;
        since = part.response.position.token;
        yield { ...part.response, changes: parts.flat(), token: since };
        parts = [];
      }
    } catch (error) {
      if (!(error instanceof PortcullisError) || !isResumable({ error })) throw error;
    } finally {
      stream.close();
    }
    transport.cluster.failed(stream.node);
  }
}
