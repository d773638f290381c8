// Makes the main calls of OpenFGA's JavaScript SDK. Usage: sdk.mjs TOOLS_FOLDER MODEL_JSON, with FGA_API_URL and FGA_API_TOKEN.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const [tools, modelFile] = process.argv.slice(2);
const sdk = createRequire(join(tools, "package.json"))("@openfga/sdk");
const { FGA_API_URL: apiUrl, FGA_API_TOKEN: token } = process.env;

function connect(token) {
  const credentials = token ? { method: sdk.CredentialsMethod.ApiToken, config: { token } } : undefined;
  return new sdk.OpenFgaClient({ apiUrl, credentials });
}

const fga = connect(token);
fga.storeId = (await fga.createStore({ name: "javascript-sdk" })).id;
assert.equal((await fga.getStore()).name, "javascript-sdk");
assert.ok((await fga.listStores()).stores.some((store) => store.id === fga.storeId));

const model = (await fga.writeAuthorizationModel(JSON.parse(readFileSync(modelFile, "utf8")))).authorization_model_id;
assert.equal((await fga.readLatestAuthorizationModel()).authorization_model.id, model);
fga.authorizationModelId = model;
assert.equal((await fga.readAuthorizationModel()).authorization_model.type_definitions.length, 3);

const object = "document:plan";
const owner = { user: "user:ann", relation: "owner", object };
const views = (user, more) => ({ user, relation: "viewer", object, ...more });
await fga.writeTuples([
  owner,
  { user: "user:bob", relation: "member", object: "group:eng" },
  views("group:eng#member"),
  views("user:cat", { condition: { name: "weekday" } }),
]);
await assert.rejects(fga.writeTuples([owner]), { apiErrorCode: "write_failed_due_to_invalid_input" });
await fga.writeTuples([owner], { conflict: { onDuplicateWrites: "ignore" } });
const first = await fga.read({}, { pageSize: 3 });
const second = await fga.read({}, { pageSize: 3, continuationToken: first.continuation_token });
assert.deepEqual([first.tuples.length, second.tuples.length, second.continuation_token], [3, 1, ""]);

const allowed = async (user, more) => (await fga.check(views(user, more), { consistency: "HIGHER_CONSISTENCY" })).allowed;
const context = { day: 1 };
assert.equal(await allowed("user:bob"), true);
assert.equal(await allowed("user:cat", { context }), true);
assert.equal(await allowed("user:cat", { context: { day: 7 } }), false);
const contextualTuples = [{ user: "user:dan", relation: "member", object: "group:eng" }];
assert.equal(await allowed("user:dan", { contextualTuples }), true);

const checks = [
  { ...owner, correlationId: "yes" },
  { ...owner, user: "user:bob", correlationId: "no" },
  { ...owner, relation: "nosuch", correlationId: "error" },
];
const results = (await fga.batchCheck({ checks })).result.map((one) => [one.correlationId, one.error ? "error" : one.allowed]);
assert.deepEqual(Object.fromEntries(results), { yes: true, no: false, error: "error" });

const documents = { user: "user:bob", relation: "viewer", type: "document" };
assert.deepEqual((await fga.listObjects(documents)).objects, [object]);
const streamed = [];
for await (const result of fga.streamedListObjects(documents)) streamed.push(result.object);
assert.deepEqual(streamed, [object]);
assert.deepEqual((await fga.listRelations({ user: "user:bob", object, relations: ["owner", "viewer"] })).relations, ["viewer"]);
const viewers = { object: { type: "document", id: "plan" }, relation: "viewer", user_filters: [{ type: "user" }], context };
assert.deepEqual((await fga.listUsers(viewers)).users.map((user) => user.object.id).sort(), ["ann", "bob", "cat"]);
assert.deepEqual((await fga.expand({ relation: "owner", object })).tree.root.leaf.users.users, ["user:ann"]);

await fga.writeAssertions([{ ...owner, expectation: true }]);
assert.deepEqual((await fga.readAssertions()).assertions[0].tuple_key, owner);

await fga.deleteTuples([owner]);
assert.equal(await allowed("user:ann", { context }), false);
const { changes } = await fga.readChanges({ type: "document" });
assert.deepEqual([changes.length, changes.at(-1).operation], [4, "TUPLE_OPERATION_DELETE"]);

if (token) await assert.rejects(connect("wrong").listStores(), sdk.FgaApiAuthenticationError);
await fga.deleteStore();
await assert.rejects(fga.getStore(), sdk.FgaApiNotFoundError);
