// The scenario driver for the TypeScript SDK. tests/interop/sdk/README.md describes the protocol.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, objectRef, parseObjectRef, PortcullisError } from "Portcullis-SDK";
import { Schemas } from "Portcullis-SDK/v1/schemas";
import { Webhooks } from "Portcullis-SDK/v1/webhooks";

let client;

const operations = {
  connect(request) {
    client?.close();
    client = new Client({
      endpoints: request.endpoints,
      tenant: request.tenant,
      timeoutMs: request.timeout_ms,
      maxDecisionAgeMs: request.max_decision_age_ms,
      caFile: request.ca_file,
      apiKey: request.api_key,
      token: request.token === undefined ? undefined : async () => request.token,
      certificateFile: request.certificate_file,
      keyFile: request.key_file,
    });
  },
  object: ({ type, id }) => objectRef(type, id),
  parse_object: ({ object }) => parseObjectRef(object),
  async check({ subject, permission, resource, ...options }) {
    const { outcome, missing } = await client.getDecision(subject, permission, resource, options);
    return { decision: outcome, missing };
  },
  is_allowed: ({ subject, permission, resource, ...options }) =>
    client.isAllowed(subject, permission, resource, options),
  async check_batch({ items, ...options }) {
    const results = await client.getDecisions(items, options);
    return results.map(({ outcome, missing = [], reason = "" }) => ({ decision: outcome, missing, reason }));
  },
  lookup_resources: ({ subject, permission, resource_type, ...options }) =>
    all(client.lookupResources(subject, permission, resource_type, { ...options, includeConditional: true })),
  lookup_subjects: ({ resource, permission, subject_type, ...options }) =>
    all(client.lookupSubjects(resource, permission, subject_type, { ...options, includeConditional: true })),
  grant: ({ subject, role, scope, duration_ms, idempotency_key }) =>
    client.grant(subject, role, scope, { durationMs: duration_ms, idempotencyKey: idempotency_key }),
  revoke: async ({ id }) => void (await client.revoke(id)),
  write: ({ idempotency_key, ...updates }) => client.writeRelationships(updates, { idempotencyKey: idempotency_key }),
  read: ({ filter }) => all(client.readRelationships(inCamelCase(filter))),
  delete: ({ filter }) => counts(client.deleteRelationships(inCamelCase(filter))),
  replace_subjects: ({ resource, relation, subjects }) => counts(client.replaceSubjects(resource, relation, subjects)),
  delete_object: ({ object }) => counts(client.deleteObject(object)),
  write_schema: async ({ schema }) => void (await client.writeSchema(schema)),
  create_role: async ({ id, permissions }) => void (await client.createRole(id, permissions)),
  read_schema: async () => (await client.stub(Schemas).readSchema({})).schema,
  create_webhook: async (request) => void (await client.stub(Webhooks).createWebhook(request)),
  rotate_webhook_secret: async ({ id, ...options }) =>
    void (await client.stub(Webhooks).rotateWebhookSecret({ id, options: inCamelCase(options) })),
  async watch({ since, commits }) {
    const found = [];
    for await (const { isCheckpoint, token, changes } of client.watch({ since })) {
      if (!isCheckpoint) found.push({ token, changes: changes.map(describe) });
      if (found.length === commits) return found;
    }
  },
  async load({ subject, permission, resource, workers, duration_ms }) {
    const result = { allowed: 0, denied: 0, errors: [] };
    const end = performance.now() + duration_ms;
    async function work() {
      while (performance.now() < end) {
        await client.isAllowed(subject, permission, resource).then(
          (isAllowed) => result[isAllowed ? "allowed" : "denied"]++,
          (error) => result.errors.push(error.message),
        );
        await sleep(10);
      }
    }
    await Promise.all(Array.from({ length: workers }, work));
    return result;
  },
};

async function all(iterator) {
  const items = [];
  for await (const item of iterator) items.push(item);
  return items;
}

async function counts(write) {
  return { ...(await write), token: undefined };
}

function inCamelCase(filter) {
  const rename = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(filter).map(([name, value]) => [rename(name), value]));
}

function describe({ change }) {
  if (change.case === "relationshipTouched") return `touch ${change.value}`;
  if (change.case === "relationshipDeleted") return `delete ${change.value}`;
  return change.case === "grant" ? `grant ${change.value.id}` : "other";
}

for await (const line of createInterface({ input: process.stdin })) {
  const { op, ...request } = JSON.parse(line);
  try {
    console.log(JSON.stringify({ ok: (await operations[op](request)) ?? null }));
  } catch (error) {
    if (!(error instanceof PortcullisError)) throw error;
    console.log(JSON.stringify({ error: { kind: error.kind, reason: error.reason, message: error.message } }));
  }
}
