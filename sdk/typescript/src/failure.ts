// Classifies the failure of one attempt.

import { fromBinary } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { DurationSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { ConnectionError } from "./connection.js";
import { type ErrorKind, messageOf, PortcullisError } from "./errors.js";

export interface Failure {
  error: PortcullisError;
  /** The headers and trailers of the node's response. Absent if the connection failed or the attempt timed out. */
  response?: Headers;
  /** Set if no connection could be opened, so that the request was never sent. */
  unsent?: ConnectionError;
}

const KINDS: Record<Code, ErrorKind> = {
  [Code.InvalidArgument]: "invalid",
  [Code.OutOfRange]: "invalid",
  [Code.Unimplemented]: "invalid",
  [Code.NotFound]: "not_found",
  [Code.AlreadyExists]: "already_exists",
  [Code.FailedPrecondition]: "refused",
  [Code.PermissionDenied]: "refused",
  [Code.Unauthenticated]: "refused",
  [Code.Aborted]: "refused",
  [Code.ResourceExhausted]: "resource_exhausted",
  [Code.Unavailable]: "unavailable",
  [Code.DeadlineExceeded]: "unavailable",
  [Code.Canceled]: "unavailable",
  [Code.Unknown]: "internal",
  [Code.Internal]: "internal",
  [Code.DataLoss]: "internal",
};

/** Reasons after which a stream can be resumed later or on another node. */
const ELSEWHERE = ["TOO_MANY_WATCHERS", "WATCHER_TOO_SLOW"];
/** Reasons that do not tell whether a write was applied. */
const UNCERTAIN = ["", "OUTCOME_UNKNOWN", "SHARD_UNCONFIRMED", "DEADLINE_EXCEEDED", "UNEXPECTED_OUTCOME"];

const HEADERS_BYTES_MAX = 16 * 1024;
/** HTTP/2 counts this much for each header, besides its name and value. */
const HEADER_OVERHEAD_BYTES = 32;

export function failureOf(thrown: unknown): Failure {
  if (thrown instanceof PortcullisError) return { error: thrown };
  const status = ConnectError.from(thrown);
  // Connect gives the status of a response that is not gRPC only as text.
  if (status.rawMessage === "HTTP 431") return { error: headersTooLarge() };
  if (status.rawMessage === "HTTP 413") return { error: messageTooLarge() };
  // Connect gives a broken connection one of many codes, which then says nothing about the call.
  if (!status.metadata.has("grpc-status")) {
    const unsent = status.cause instanceof ConnectionError ? status.cause : undefined;
    return { error: new PortcullisError("unavailable", status.rawMessage, { cause: thrown }), unsent };
  }
  const { code } = status;
  const fallback =
    code === Code.Unimplemented
      ? "the endpoint does not serve this call: give a node's client address, not its peer address, or upgrade the node"
      : `the endpoint answered with the gRPC status ${String(code)} and no message`;
  const kind = code in KINDS ? KINDS[code] : "internal";
  const error = new PortcullisError(kind, status.rawMessage || fallback, { code, ...detailsOf(status) });
  return { error, response: status.metadata };
}

/** Returns whether a retry, possibly on another node, may succeed. */
export function isRetryable({ error }: Failure): boolean {
  return error.kind === "unavailable" || error.code === Code.Unknown;
}

/** Returns whether a stream that failed in this way may be opened again. */
export function isResumable(failure: Failure): boolean {
  const { kind, reason } = failure.error;
  return isRetryable(failure) || (kind === "internal" && reason === "") || ELSEWHERE.includes(reason);
}

/** Returns whether the node belongs to another cluster, and so did not execute the call. */
export function isMismatch({ error }: Failure): boolean {
  return error.reason === "CLUSTER_MISMATCH";
}

/** Returns whether a write was never sent, or was rejected by a node. */
export function changedNothing({ error, unsent }: Failure): boolean {
  return unsent !== undefined || !["unavailable", "internal"].includes(error.kind) || !UNCERTAIN.includes(error.reason);
}

/** Returns the error for a write of which some attempt may have been applied. */
export function afterUncertainAttempt(last: PortcullisError): PortcullisError {
  // A refusal by the state machine is the outcome stored under the idempotency key. Quotas, load, permissions and
  // the node's version are checked before that.
  const stands =
    ["invalid", "not_found", "already_exists", "internal"].includes(last.kind) ||
    (last.kind === "refused" && !["PERMISSION_DENIED", "UNAUTHENTICATED", "NODE_TOO_OLD"].includes(last.reason)) ||
    ["OUTCOME_UNKNOWN", "SHARD_UNCONFIRMED"].includes(last.reason);
  if (stands) return last;
  const message =
    "the outcome is unknown: an attempt may have been applied, so read the state or, if the write takes an " +
    `idempotency key, retry with the same one; the last attempt ended with: ${messageOf(last)}`;
  return new PortcullisError("unavailable", message, {
    reason: "OUTCOME_UNKNOWN",
    retryAfterMs: last.retryAfterMs,
    cause: last,
  });
}

/** Refuses headers that no node accepts. A node or a proxy might close the connection, with its other calls. */
export function requireSmall(headers: Headers): void {
  let size = 0;
  for (const [name, value] of headers) size += name.length + value.length + HEADER_OVERHEAD_BYTES;
  if (size > HEADERS_BYTES_MAX) throw headersTooLarge();
}

function headersTooLarge(): PortcullisError {
  const message =
    "the request's headers, including the token, are too large: a node accepts 16 KiB, and a proxy may accept less; " +
    "use a smaller token, such as one with fewer groups";
  return new PortcullisError("resource_exhausted", message, { reason: "HEADERS_TOO_LARGE" });
}

function messageTooLarge(): PortcullisError {
  const message =
    "the request exceeds a proxy's limit on request size, such as nginx's `client_max_body_size`, which is 1 MiB by " +
    "default: raise that limit, or split the call";
  return new PortcullisError("resource_exhausted", message, { reason: "MESSAGE_TOO_LARGE" });
}

/** Decodes `ErrorInfo` and `RetryInfo`. Their three fields do not justify a dependency on Google's protos. */
function detailsOf(status: ConnectError): { reason: string; metadata: Record<string, string>; retryAfterMs?: number } {
  const detail = (type: string): Uint8Array | undefined =>
    status.details.flatMap((found) => ("type" in found && found.type === type ? [found.value] : []))[0];
  const text = (message: Uint8Array | undefined, number: number): string =>
    new TextDecoder().decode(fieldsOf(message, number).at(-1));
  try {
    const info = detail("google.rpc.ErrorInfo");
    const metadata = Object.fromEntries(fieldsOf(info, 3).map((entry) => [text(entry, 1), text(entry, 2)]));
    const encodedDelay = fieldsOf(detail("google.rpc.RetryInfo"), 1).at(-1);
    const delay = encodedDelay && fromBinary(DurationSchema, encodedDelay);
    return { reason: text(info, 1), metadata, retryAfterMs: delay && Number(delay.seconds) * 1e3 + delay.nanos / 1e6 };
  } catch {
    // The code and the message of the status are still valid.
    return { reason: "", metadata: {} };
  }
}

/** Returns the values of a length-delimited field. */
function fieldsOf(message: Uint8Array | undefined, number: number): Uint8Array[] {
  const reader = new BinaryReader(message ?? new Uint8Array());
  const values = [];
  while (reader.pos < reader.len) {
    const [found, type] = reader.tag();
    if (found === number && type === WireType.LengthDelimited) values.push(reader.bytes());
    else reader.skip(type, found);
  }
  return values;
}
