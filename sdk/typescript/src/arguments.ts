// Checks the arguments that types cannot: those from JavaScript, and values that are `undefined` by mistake. Protobuf
// would turn them into defaults, and a default often means "all" or "forever".

import { usage } from "./errors.js";

/** Rejects misspelt options, which would otherwise be ignored. */
export function known<T extends object>(options: T, names: readonly (keyof T & string)[]): void {
  const given: unknown = options;
  const expected = names.map((name) => `\`${name}\``).join(", ");
  if (Object.prototype.toString.call(given) !== "[object Object]")
    throw usage(`expected an object with any of ${expected}`);
  const unknown = Object.keys(options).find((key) => !names.some((name) => name === key));
  if (unknown !== undefined) throw usage(`\`${unknown}\` is not an option here: use ${expected}`);
}

export function text(name: string, value: unknown): string {
  if (typeof value === "string" && value !== "") return value;
  throw usage(`\`${name}\` must be a string that is not empty`);
}

/** Returns the field for an optional argument. An empty one would silently mean the default. */
export function optionalText(name: string, value: unknown): string {
  return value === undefined ? "" : text(name, value);
}

export function list<T>(name: string, values: readonly T[]): T[] {
  const given: unknown = values;
  if (Array.isArray(given)) return [...values];
  throw usage(`\`${name}\` must be an array`);
}
