// How each RPC may be repeated. An RPC that is not known here is treated as a write, which is the safe choice.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import { isMessage } from "@bufbuild/protobuf";
import { WriteOptionsSchema } from "./gen/portcullis/v1/common_pb.js";
import {
  RelationshipUpdate_Operation as Operation,
  WriteRelationshipsRequestSchema,
} from "./gen/portcullis/v1/relationships_pb.js";

const DECISION = /^(Check|BatchCheck|LookupPermissions|Explain)(Contextual)?$/;
const READ = /^(Get|List|Read|Prove|Locate)[A-Z]|^(ClassifyUpdates|Status|StateHash|ValidateSchema|WhoAmI)$/;
const REMOVAL = /^(Apply|Delete|Revoke|Replace|Update|Edit)[A-Z]/;
const OTHER_REMOVALS = new Set([
  "ApproveAccessRequest",
  "BlockCaller",
  "CancelAccessRequest",
  "CompleteAccessReview",
  "CreateLock",
  "DeactivateSubject",
  "DecideAccessReview",
  "DropAuthority",
  "OffboardSubject",
  "OffboardSubjectKeepingLinks",
  "RelinquishGrant",
  "RetractReview",
  "ReviewAccessRequest",
  "SetNotBefore",
  "SetRiskScore",
  "SetScim",
  "SetTransmitter",
  "WithdrawAccessRequest",
  "WriteRoutes",
  "WriteSchema",
]);
/** Writes that cannot return their first outcome again, most of them because it has a secret. */
const WITHOUT_GENERATED_KEY = new Set([
  "CreateApiKey",
  "CreateJoinToken",
  "CreateSlackWebhook",
  "CreateTenantApiKey",
  "CreateWebhook",
  "EraseSubject",
  "EraseSubjects",
  "PruneAuditLog",
  "ImportAuthority",
  "RotateApiKey",
  "RotateAuthority",
  "RotateSigningKey",
  "RotateWebhookSecret",
  "WitnessHead",
]);

export function isDecision(method: DescMethod): boolean {
  return DECISION.test(method.name);
}

export function isWrite(method: DescMethod): boolean {
  return hasWriteOptions(method) || !(isDecision(method) || READ.test(method.name));
}

export function takesGeneratedKey(method: DescMethod): boolean {
  return hasWriteOptions(method) && !WITHOUT_GENERATED_KEY.has(method.name);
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
  return hasWriteOptions(method) && (REMOVAL.test(method.name) || OTHER_REMOVALS.has(method.name));
}

/** Returns whether an empty `tenant` means the client's. In the audit log, it means all tenants. */
export function takesTenant(method: DescMethod): boolean {
  return "tenant" in method.input.field && method.parent.name !== "Audit";
}

/** Returns whether nodes apply the deadline only to opening the stream. */
export function isWatch(method: DescMethod): boolean {
  return method.name.startsWith("Watch");
}

function hasWriteOptions(method: DescMethod): boolean {
  return method.input.field.options?.message?.typeName === WriteOptionsSchema.typeName;
}
