import type { Code } from "@connectrpc/connect";

/** The category of an error, which determines how to handle it. */
export type ErrorKind =
  /** A node found the request invalid. */
  | "invalid"
  | "not_found"
  | "already_exists"
  /** The current state does not allow the request, or the caller is not authenticated or authorized. */
  | "refused"
  /** A limit was exceeded. Reduce the size or rate of requests. */
  | "resource_exhausted"
  /** No node served the call in time. With the reason `OUTCOME_UNKNOWN`, a write may have been applied. */
  | "unavailable"
  | "internal"
  /** The decision arrived after `maxDecisionAgeMs`, and was discarded. */
  | "too_old"
  /** The client rejected an option or an argument, and sent nothing. */
  | "usage";

export interface ErrorDetails {
  reason?: string;
  code?: Code;
  metadata?: Readonly<Record<string, string>>;
  retryAfterMs?: number;
  cause?: unknown;
}

/** The error of every call. The client has already retried transient errors. */
export class PortcullisError extends Error {
  override readonly name = "PortcullisError";
  readonly kind: ErrorKind;
  /** The reason of `google.rpc.ErrorInfo`, such as `ROLE_NOT_FOUND`. Empty if no node gave one. */
  readonly reason: string;
  /** The gRPC code, if a node sent one. */
  readonly code: Code | undefined;
  /** The metadata of `google.rpc.ErrorInfo`. */
  readonly metadata: Readonly<Record<string, string>>;
  /** The delay after which a retry may succeed, if a node gave one. */
  readonly retryAfterMs: number | undefined;

  constructor(kind: ErrorKind, message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.kind = kind;
    this.reason = details.reason ?? "";
    this.code = details.code;
    this.metadata = details.metadata ?? {};
    this.retryAfterMs = details.retryAfterMs;
  }
}

export function usage(message: string, cause?: unknown): PortcullisError {
  return new PortcullisError("usage", message, { cause });
}

export function messageOf(error: unknown): string {
  // Under Jest, Node's own errors are not instances of the global `Error`.
  if (!Error.isError(error) && !(error instanceof Error)) return String(error);
  // Node reports the failure of every address of a host as one error without a message.
  if (error.name === "AggregateError") return (error as AggregateError).errors.map(messageOf).join(", ");
  return error.message.trim();
}
