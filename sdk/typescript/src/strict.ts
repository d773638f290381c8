// A node of 0.6.0 or earlier ignores the fields that it does not know, although they may narrow or guard a call. A request
// that sets a field with the option `since` therefore goes to a path that only later nodes serve.

import { type DescField, type DescMessage, type DescMethod, hasOption, type Message } from "@bufbuild/protobuf";
import { reflect, type ReflectMessage } from "@bufbuild/protobuf/reflect";
import { Code, ConnectError } from "@connectrpc/connect";
import { PortcullisError } from "./errors.js";
import { since } from "./gen/portcullis/v1/options_pb.js";

const STRICT_SUFFIX = ".strict";

/** The fields of each type of message that have the option, or can contain one that has it. Most types have none. */
const candidates = new WeakMap<DescMessage, DescField[]>();

/** Where a request is sent. */
export class Target<M extends DescMethod> {
  readonly method: M;
  readonly #recentField: DescField | undefined;

  constructor(method: M, request: Message) {
    const mayBeRecent = candidatesOf(method.input).length > 0;
    this.#recentField = mayBeRecent ? findRecent(reflect(method.input, request)) : undefined;
    this.method = this.#recentField ? { ...method, name: method.name + STRICT_SUFFIX } : method;
  }

  /** Throws the error of an attempt. */
  readonly explain = (thrown: unknown): never => {
    const field = this.#recentField;
    if (!field || ConnectError.from(thrown).code !== Code.Unimplemented) throw thrown;
    const message = `the node is too old to know the field \`${field.parent.typeName}.${field.name}\`: upgrade all nodes first`;
    throw new PortcullisError("refused", message, { code: Code.FailedPrecondition, reason: "NODE_TOO_OLD" });
  };
}

function findRecent(message: ReflectMessage): DescField | undefined {
  for (const field of candidatesOf(message.desc).filter((field) => message.isSet(field))) {
    if (hasOption(field, since)) return field;
    const values = field.fieldKind === "list" ? [...message.get(field)] : [message.get(field)];
    for (const value of values) {
      const found = findRecent(value as ReflectMessage);
      if (found) return found;
    }
  }
  return undefined;
}

function candidatesOf(type: DescMessage): DescField[] {
  let fields = candidates.get(type);
  if (!fields) {
    fields = type.fields.filter((field) => leadsToRecent(field, new Set()));
    candidates.set(type, fields);
  }
  return fields;
}

function leadsToRecent(field: DescField, seen: Set<DescMessage>): boolean {
  if (hasOption(field, since)) return true;
  if (!field.message || seen.has(field.message)) return false;
  seen.add(field.message);
  return field.message.fields.some((inner) => leadsToRecent(inner, seen));
}
