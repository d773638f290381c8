// The options of calls, and their conversion to the fields of requests.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Duration, DurationSchema, type Timestamp, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { known, list, optionalText, text } from "./arguments.js";
import { messageOf, usage } from "./errors.js";
import * as common from "./gen/portcullis/v1/common_pb.js";

export interface CallOptions {
  /** Ends the call with the signal's reason. An aborted write may still be applied. */
  signal?: AbortSignal;
}

/** How fresh a read must be. `minimize_latency` and the exact modes can allow access that has been revoked. */
export type Consistency =
  | "linearizable"
  | "fail_closed"
  | "minimize_latency"
  | { atLeastAsFresh: string }
  | { atExact: string }
  | { atExactTime: Date };

export interface ReadOptions extends CallOptions {
  /** Defaults to `linearizable`. */
  consistency?: Consistency;
}

/** The parameters of caveats. They are sent as JSON. */
export type Context = Readonly<Record<string, unknown>>;

export interface Check {
  subject: string;
  permission: string;
  resource: string;
  context?: Context;
}

export interface BatchOptions extends ReadOptions {
  /**
   * Up to 100 contextual relationships, which hold for this call only, such as the groups in a user's token. Giving any
   * requires the right `contextualize`.
   */
  relationships?: readonly string[];
}

export interface DecisionsOptions extends BatchOptions {
  /** Marks checks that only decide what to show, so that their denials raise no alerts. */
  purpose?: "filter";
}

export interface CheckOptions extends BatchOptions {
  context?: Context;
}

export interface LookupOptions extends CheckOptions {
  /** Whether a type that the schema lacks is an error. By default it is, if the tenant has a schema. True requires one. */
  strict?: boolean;
  /** Whether to include the results that depend on missing caveat parameters. They are not allowed until a check says so. */
  includeConditional?: boolean;
}

export interface WriteOptions extends CallOptions {
  /** The write commits only if these checks allow at the revision just before its own. */
  onlyIf?: Check | readonly Check[];
  /** The reason for the change record. */
  reason?: string;
  /** Identifies the write across calls. By default, a key is generated that covers only this call's retries. */
  idempotencyKey?: string;
  preconditions?: readonly MessageInitShape<typeof common.PreconditionSchema>[];
  /** Data for the watchers of this write. */
  metadata?: Context;
}

/** Selects the relationships that match every field. A field that is present must have a value. */
export interface RelationshipFilter {
  resourceType?: string;
  /** An escaped ID, as `escapeId` returns it. */
  resourceId?: string;
  resourceIdPrefix?: string;
  relation?: string;
  /** A complete subject, such as `user:alice` or `group:eng#member`. */
  subject?: string;
}

export const READ_OPTIONS = ["signal", "consistency"] as const;
export const BATCH_OPTIONS = [...READ_OPTIONS, "relationships"] as const;
export const CHECK_OPTIONS = [...BATCH_OPTIONS, "context"] as const;
export const LOOKUP_OPTIONS = [...CHECK_OPTIONS, "strict", "includeConditional"] as const;
export const WRITE_OPTIONS = ["signal", "onlyIf", "reason", "idempotencyKey", "preconditions", "metadata"] as const;

export function toPurposeHeader(purpose: unknown): Record<string, string> {
  if (purpose === undefined) return {};
  if (purpose === "filter") return { "portcullis-purpose": purpose };
  throw usage("`purpose` must be `filter`, or left out");
}

export function toConsistency(consistency: Consistency | undefined): common.Consistency | undefined {
  return consistency === undefined ? undefined : create(common.ConsistencySchema, { mode: toMode(consistency) });
}

function toMode(consistency: Consistency): common.Consistency["mode"] {
  if (consistency === "linearizable") return { case: "linearizable", value: true };
  if (consistency === "fail_closed") return { case: "failClosed", value: true };
  if (consistency === "minimize_latency") return { case: "minimizeLatency", value: true };
  const given: unknown = consistency;
  if (given instanceof Object && Object.keys(given).length === 1) {
    if ("atLeastAsFresh" in given)
      return { case: "atLeastAsFresh", value: text("atLeastAsFresh", given.atLeastAsFresh) };
    if ("atExact" in given) return { case: "atExact", value: text("atExact", given.atExact) };
    if ("atExactTime" in given) return { case: "atExactTime", value: toTimestamp("atExactTime", given.atExactTime) };
  }
  throw usage(
    '`consistency` must be "linearizable", "fail_closed", "minimize_latency", or an object with one of ' +
      "`atLeastAsFresh`, `atExact` and `atExactTime`",
  );
}

export function toRelationships({ relationships = [] }: BatchOptions): string[] {
  return list("relationships", relationships);
}

export function toWriteOptions(options: WriteOptions): common.WriteOptions {
  const { onlyIf, reason, idempotencyKey, preconditions, metadata } = options;
  const guards = onlyIf ? [onlyIf].flat() : [];
  // A guard that is `undefined` by mistake must not leave the write unguarded.
  if ("onlyIf" in options && guards.length === 0)
    throw usage("`onlyIf` must be a check, or an array that is not empty");
  return create(common.WriteOptionsSchema, {
    reason,
    idempotencyKey: optionalText("idempotencyKey", idempotencyKey),
    preconditions: [...guards.map(toGuard), ...(preconditions ?? [])],
    metadata: toJson("metadata", metadata),
  });
}

function toGuard(check: Check): common.Precondition {
  known(check, ["subject", "permission", "resource", "context"]);
  const { subject, permission, resource, context } = check;
  const guard = `check:${text("resource", resource)}#${text("permission", permission)}@${text("subject", subject)}`;
  // A separator in a name would make it another check.
  if (guard.includes(" ") || resource.includes("#") || permission.includes("@"))
    throw usage(`\`${subject} ${permission} ${resource}\` is not a check: escape its IDs with \`objectRef\``);
  return create(common.PreconditionSchema, {
    target: { case: "grant", value: context ? `${guard} ${toJson("context", context)}` : guard },
    expectation: common.Precondition_Expectation.EXISTS,
  });
}

export function toFilter(filter: RelationshipFilter): common.RelationshipFilter {
  known(filter, ["resourceType", "resourceId", "resourceIdPrefix", "relation", "subject"]);
  // An empty field matches everything, so a missing ID would delete the relationships of every resource.
  for (const [name, value] of Object.entries(filter)) text(name, value);
  return create(common.RelationshipFilterSchema, filter);
}

export function toJson(name: string, value: Context | undefined): string {
  if (value === undefined) return "";
  try {
    return JSON.stringify(value, (key, item: unknown) => {
      // JSON would turn these into `null` or `{}`.
      const isLost = (typeof item === "number" && !Number.isFinite(item)) || item instanceof Map || item instanceof Set;
      if (isLost) throw new Error(`the value of \`${key}\` has no JSON form`);
      return item;
    });
  } catch (error) {
    throw usage(`\`${name}\` is not JSON: ${messageOf(error)}`, error);
  }
}

export function toDuration(name: string, ms: number): Duration {
  if (!Number.isFinite(ms) || ms <= 0) throw usage(`\`${name}\` must be a positive number of milliseconds`);
  return create(DurationSchema, { seconds: BigInt(Math.floor(ms / 1e3)), nanos: Math.floor((ms % 1e3) * 1e6) });
}

export function toTimestamp(name: string, date: unknown): Timestamp {
  if (date instanceof Date && !Number.isNaN(date.getTime())) return timestampFromDate(date);
  throw usage(`\`${name}\` must be a valid Date`);
}
