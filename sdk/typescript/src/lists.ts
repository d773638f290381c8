// Fills a page with the rows that a subject may see.
//
// The application's database knows the order, and Portcullis the access. Checking rows in order is fast for a subject who
// sees many of them, and sorting the result of a lookup is fast for one who sees few. The two take turns until either has
// the page. The lookup only narrows the query: a row is listed because a check allows it.
//
// `_lists.py` and `lists.go` take the same steps.

import { setTimeout as sleep } from "node:timers/promises";
import { known, list, text } from "./arguments.js";
import type { Client, FoundResource } from "./client.js";
import type { FailedCheck } from "./decisions.js";
import { type ErrorKind, PortcullisError, usage } from "./errors.js";
import { type Id, objectRef } from "./ids.js";
import { CHECK_OPTIONS, type CheckOptions, type LookupOptions } from "./requests.js";

const PAGE_ROWS_MAX = 1_000;
const BATCH_ROWS_MIN = 64;
const BATCH_ROWS_MAX = 2_000;
const SCAN_ROWS_DEFAULT = 50_000;
/** About this many results of a lookup cost as much as fetching and checking one row. */
const IDS_PER_ROW = 32;
/** While at least one row in this many is allowed, the page fills sooner than a lookup would end. */
const ROWS_PER_ALLOW_MAX = 32;
/** The longest that one list waits for quotas in total. */
const QUOTA_WAIT_MAX_MS = 30_000;
/** A margin is added to each retry delay. It doubles, and half of it is random. */
const MARGIN_MIN_MS = 10;
const MARGIN_MAX_MS = 1_000;
/** The reasons for which one row can fail a whole lookup. */
const ROW_REASONS = ["CAVEAT_EVALUATION_FAILED", "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED"];

/** The error of a batch's item has no code. Every other reason is a refusal. */
const KINDS = new Map<string, ErrorKind>([
  ["", "internal"],
  ["INVALID_FIELD", "invalid"],
  ["CAVEAT_EVALUATION_FAILED", "invalid"],
  ["DEPTH_EXCEEDED", "resource_exhausted"],
  ["VISITED_EXCEEDED", "resource_exhausted"],
  ["NESTING_EXCEEDED", "resource_exhausted"],
  ["ANSWER_CHANGING", "unavailable"],
]);

/** Asks for the first `limit` rows that sort after `after`. Fewer rows mean that no more follow. */
export interface RowQuery<Row> {
  /** `undefined` before the first row. */
  after: Row | undefined;
  limit: number;
  /** If set, only rows with these IDs are wanted. It is never empty. */
  ids: readonly string[] | undefined;
}

/** A page of permitted rows. Only the last page is short. */
export interface RowPage<Row> {
  rows: Row[];
  hasMore: boolean;
}

export interface PermittedPageOptions<Row> extends Omit<CheckOptions, "consistency"> {
  /** Runs the application's query, whose order must have no ties. */
  fetch: (query: RowQuery<Row>) => PromiseLike<readonly Row[]> | readonly Row[];
  /** Returns the unescaped ID of a row's resource. */
  idOf: (row: Row) => Id;
  /** From 1 to 1,000. */
  size: number;
  /** The last row of the previous page. */
  after?: Row;
  /** The call fails with `LIST_LIMIT_EXCEEDED` if this many rows do not fill the page. Defaults to 50,000. */
  scanLimit?: number;
  /** Receives a row whose check failed, which is then left out. Without it, the call fails. */
  onError?: (row: Row, error: PortcullisError) => unknown;
}

export interface PermittedIdsOptions extends Omit<LookupOptions, "includeConditional"> {
  /** The call fails with `LIST_LIMIT_EXCEEDED` if there are more IDs. */
  limit: number;
  within?: string;
}

interface Access {
  subject: string;
  permission: string;
  resourceType: string;
}

export async function permittedPage<Row>(
  client: Client,
  { subject, permission, resourceType }: Access,
  options: PermittedPageOptions<Row>,
): Promise<RowPage<Row>> {
  known(options, ["fetch", "idOf", "size", "after", "scanLimit", "onError", "signal", "context", "relationships"]);
  const { fetch, idOf, size, after, scanLimit = SCAN_ROWS_DEFAULT, onError = rethrow, context } = options;
  // A rest pattern would drop inherited options, such as a getter for a contextual ban.
  const call = { signal: options.signal, relationships: options.relationships };
  positive("size", size, PAGE_ROWS_MAX);
  positive("scanLimit", scanLimit);
  for (const [name, value] of Object.entries({ fetch, idOf, onError })) {
    if (typeof value !== "function") throw usage(`\`${name}\` must be a function`);
  }
  const first = Math.min(Math.max(2 * (size + 1), BATCH_ROWS_MIN), BATCH_ROWS_MAX);
  let query: RowQuery<Row> = { after, limit: first, ids: undefined };
  let allowed: Row[] = [];
  let scanned = 0;
  const ids: string[] = [];
  let pageToken: string | undefined;
  let canLookUp = true;
  const wait = new QuotaWait(call.signal);
  for (;;) {
    call.signal?.throwIfAborted();
    const { limit } = query;
    const fetched = query.ids?.length === 0 ? [] : list("fetch()", await fetch(query));
    if (fetched.length > limit) {
      throw usage(`\`fetch\` returned ${String(fetched.length)} rows: return at most \`limit\`, here ${String(limit)}`);
    }
    // The decisions of earlier rounds would otherwise age while a slow query runs.
    const rows = [...allowed, ...fetched];
    const checks = rows.map((row) => ({ subject, permission, resource: objectRef(resourceType, idOf(row)), context }));
    const decisions = await wait.repeat(() => client.getDecisions(checks, { ...call, purpose: "filter" }));
    const earlier = allowed.length;
    allowed = [];
    for (const [index, row] of rows.entries()) {
      const decision = decisions[index];
      if (decision?.allowed) {
        if (allowed.length === size) return { rows: allowed, hasMore: true };
        allowed.push(row);
      } else if (decision?.outcome === "error") {
        await onError(row, errorOf(decision));
      }
    }
    if (fetched.length < limit) return { rows: allowed, hasMore: false };
    scanned += limit;
    if (scanned >= scanLimit) {
      const remedy = "make `fetch` apply `after` and `ids`, or raise `scanLimit`";
      throw limitExceeded(`the page is not full after ${String(scanned)} rows: ${remedy}`);
    }
    query = { ...query, after: fetched.at(-1), limit: Math.min(2 * limit, BATCH_ROWS_MAX) };
    if (canLookUp && !query.ids && (allowed.length - earlier) * ROWS_PER_ALLOW_MAX < limit) {
      const next = { ...call, context, pageSize: IDS_PER_ROW * limit, pageToken };
      try {
        const page = await wait.repeat(() => client.lookupResourcesPage(subject, permission, resourceType, next));
        for (const found of page.items) addId(ids, found);
        pageToken = page.nextPageToken;
        if (pageToken === undefined) query = { ...query, limit: size + 1, ids };
      } catch (error) {
        if (onError === rethrow || !(error instanceof PortcullisError) || !ROW_REASONS.includes(error.reason))
          throw error;
        canLookUp = false;
      }
    }
  }
}

export async function permittedIds(
  client: Client,
  { subject, permission, resourceType }: Access,
  options: PermittedIdsOptions,
): Promise<string[]> {
  known(options, [...CHECK_OPTIONS, "strict", "limit", "within"]);
  const { limit, signal, consistency, relationships, context, strict } = options;
  positive("limit", limit);
  const scope = "within" in options ? { within: text("within", options.within) } : {};
  const lookup = { signal, consistency, relationships, context, strict, ...scope };
  return new QuotaWait(signal).repeat(async () => {
    const ids: string[] = [];
    for await (const found of client.lookupResources(subject, permission, resourceType, lookup)) {
      addId(ids, found);
      if (ids.length > limit) {
        const remedy = "raise `limit`, give `within`, or use `permittedPage`";
        throw limitExceeded(`\`${subject}\` has more than ${String(limit)} permitted IDs: ${remedy}`);
      }
    }
    return ids;
  });
}

/**
 * The time that one list may still wait. A node admits a batch of any size on credit, and refuses the next call until
 * that is paid off. Starting the list again would therefore fail at the same call.
 */
class QuotaWait {
  #leftMs = QUOTA_WAIT_MAX_MS;
  #marginMs = MARGIN_MIN_MS;

  constructor(private readonly signal: AbortSignal | undefined) {}

  /** Repeats a call after each retry delay, unless waiting cannot help in time. */
  async repeat<T>(call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!(error instanceof PortcullisError) || error.kind !== "resource_exhausted") throw error;
        // After the delay alone there is quota for one call. Every waiting caller would try to take it, and a lookup in
        // a tenant without a schema needs two.
        const pauseMs = (error.retryAfterMs ?? Infinity) + (this.#marginMs * (1 + Math.random())) / 2;
        if (pauseMs > this.#leftMs) throw error;
        this.#leftMs -= pauseMs;
        this.#marginMs = Math.min(2 * this.#marginMs, MARGIN_MAX_MS);
        // Like every call, this throws the signal's own reason.
        await sleep(pauseMs, undefined, { signal: this.signal }).catch(() => this.signal?.throwIfAborted());
      }
    }
  }
}

/** Skips the validation of `parseObjectRef`, which the node has done, and which would dominate a long list. */
function addId(ids: string[], { resource }: FoundResource): void {
  const escaped = resource.slice(resource.indexOf(":") + 1);
  // A row whose ID looks like the pseudonym of an erased object is another object.
  if (!escaped.startsWith("~")) ids.push(decodeURIComponent(escaped));
}

function positive(name: string, value: number, most = 2 ** 31 - 1): void {
  if (Number.isInteger(value) && value > 0 && value <= most) return;
  throw usage(`\`${name}\` is \`${String(value)}\`: give an integer from 1 to ${String(most)}`);
}

function rethrow(_: unknown, error: PortcullisError): never {
  throw error;
}

function errorOf({ reason, message }: FailedCheck): PortcullisError {
  return new PortcullisError(KINDS.get(reason) ?? "refused", message, { reason });
}

function limitExceeded(message: string): PortcullisError {
  return new PortcullisError("resource_exhausted", message, { reason: "LIST_LIMIT_EXCEEDED" });
}
