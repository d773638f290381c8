// Escapes the IDs of an application, so that no ID can change the meaning of a call.

import { usage } from "./errors.js";

const ID_BYTES_MAX = 1_024;
const TYPE = /^[a-z][a-z\d_]*(\/[a-z][a-z\d_]*)*$/;
const NOT_PLAIN = /[^A-Za-z\d/_|\-=+.@:]+/g;
/** The ID that replaces the name of an erased subject. */
const PSEUDONYM = /^~[\da-f]{40}$/;

/** An ID of the application. A number must be a safe integer. */
export type Id = string | number | bigint;

/** Returns `type:id` for any ID. For example, `objectRef("user", "a#b")` is `user:a%23b`. */
export function objectRef(type: string, id: Id): string {
  return `${typeName(type)}:${escapeId(id)}`;
}

/** Reverses {@link objectRef}. It rejects a wildcard and a userset, which are not objects. */
export function parseObjectRef(object: string): { type: string; id: string } {
  const [, type, escaped] = /^([^:]*):(.+)$/.exec(object) ?? [];
  if (type === undefined || escaped === undefined) throw usage(`\`${object}\` is not an object: give \`type:id\``);
  if (PSEUDONYM.test(escaped)) return { type: typeName(type), id: escaped };
  const id = decoded(escaped);
  // An ID has exactly one spelling.
  if (id === undefined || escapeId(id) !== escaped) throw usage(`\`${object}\` is not an object with an escaped ID`);
  return { type: typeName(type), id };
}

/** Returns the part of {@link objectRef} after the colon, as a filter's `resourceId` needs it. */
export function escapeId(id: Id): string {
  // Otherwise a missing ID would become the object `undefined`, and a rounded number somebody else's.
  if (typeof id !== "string" && typeof id !== "bigint" && !Number.isSafeInteger(id)) {
    throw usage("an ID must be a string, a safe integer or a bigint");
  }
  const name = String(id);
  // UTF-8 would give all lone surrogates the same bytes.
  if (!name.isWellFormed()) throw usage("an ID must be valid Unicode");
  const escaped = name.replace(NOT_PLAIN, (run) =>
    Buffer.from(run).toString("hex").toUpperCase().replace(/../g, "%$&"),
  );
  if (escaped === "" || escaped.length > ID_BYTES_MAX) {
    throw usage(`an ID must have 1 to ${String(ID_BYTES_MAX)} bytes after escaping`);
  }
  return escaped;
}

export function typeName(type: unknown): string {
  if (typeof type === "string" && TYPE.test(type)) return type;
  throw usage(`\`${String(type)}\` is not a type: give lower-case letters, digits and \`_\`, a letter first`);
}

function decoded(escaped: string): string | undefined {
  try {
    return decodeURIComponent(escaped);
  } catch {
    return undefined;
  }
}
