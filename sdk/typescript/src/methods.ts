// How each RPC may be repeated. One that declares no class is treated as an unrepeatable write, which is the safe choice.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import { getOption, isMessage } from "@bufbuild/protobuf";
import { WriteOptionsSchema } from "./gen/portcullis/v1/common_pb.js";
import { is_decision, is_endless, method_class, MethodClass } from "./gen/portcullis/v1/options_pb.js";
import {
  RelationshipUpdate_Operation as Operation,
  WriteRelationshipsRequestSchema,
} from "./gen/portcullis/v1/relationships_pb.js";

interface Declaration {
  methodClass: MethodClass;
  isDecision: boolean;
  isEndless: boolean;
}

/** Reading an option decodes it each time. */
const declarations = new WeakMap<DescMethod, Declaration>();

export function isDecision(method: DescMethod): boolean {
  return declarationOf(method).isDecision;
}

export function isWrite(method: DescMethod): boolean {
  return declarationOf(method).methodClass !== MethodClass.READ;
}

export function isRepeatableWrite(method: DescMethod): boolean {
  return [MethodClass.REPEATABLE_WRITE, MethodClass.REMOVAL].includes(declarationOf(method).methodClass);
}

export function takesGeneratedKey(method: DescMethod): boolean {
  return hasWriteOptions(method) && isRepeatableWrite(method);
}

/** Returns whether a write may remove access, and so is repeated for longer. */
export function isRemoval(method: DescMethod, request: Message): boolean {
  if (isMessage(request, WriteRelationshipsRequestSchema)) {
    // A touch with a caveat or an expiration can narrow an existing relationship.
    return request.updates.some(
      ({ operation, relationship }) =>
        operation === Operation.DELETE || (operation === Operation.TOUCH && relationship.endsWith("]")),
    );
  }
  return declarationOf(method).methodClass === MethodClass.REMOVAL;
}

/** Returns whether an empty `tenant` means the client's. In the audit log, it means all tenants. */
export function takesTenant(method: DescMethod): boolean {
  return "tenant" in method.input.field && method.parent.name !== "Audit";
}

/** Returns whether nodes apply the deadline only to opening the stream. */
export function isWatch(method: DescMethod): boolean {
  return method.methodKind === "server_streaming" && declarationOf(method).isEndless;
}

function declarationOf(method: DescMethod): Declaration {
  let declaration = declarations.get(method);
  if (!declaration) {
    declaration = {
      methodClass: getOption(method, method_class),
      isDecision: getOption(method, is_decision),
      isEndless: getOption(method, is_endless),
    };
    declarations.set(method, declaration);
  }
  return declaration;
}

function hasWriteOptions(method: DescMethod): boolean {
  return method.input.field.options?.message?.typeName === WriteOptionsSchema.typeName;
}
