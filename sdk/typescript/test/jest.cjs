// driver.sh runs this with Jest's default configuration, in a project that has installed the package.
/* global expect, test */

const { Client, PortcullisError } = require("Portcullis-SDK");
const { guard } = require("Portcullis-SDK/express");
const { startTestServer } = require("Portcullis-SDK/testing");
const { Schemas } = require("Portcullis-SDK/v1/schemas");

test("the client works in Jest's sandbox", async () => {
  const server = await startTestServer();
  try {
    const schema = "definition user {}\ndefinition document { relation viewer: user }";
    const { id, client } = await server.createTenant({ schema });
    await client.writeRelationships({ touch: ["document:a#viewer@user:alice"] });
    expect(await client.isAllowed("user:alice", "viewer", "document:a")).toBe(true);
    expect((await client.lookupSubjects("document:a", "viewer", "user").next()).value.subject).toBe("user:alice");
    expect((await client.stub(Schemas).readSchema({})).schema).toBe(schema);
    await expect(client.revoke("none")).rejects.toMatchObject({ reason: "GRANT_NOT_FOUND" });
    expect(() => guard(client, {})).toThrow(PortcullisError);
    await server.stop();
    // A refused connection is an error of Node's, from outside the sandbox.
    const late = new Client({ endpoints: server.endpoints, tenant: id, timeoutMs: 1_000 });
    await expect(late.revoke("none")).rejects.toMatchObject({ kind: "unavailable", reason: "" });
  } finally {
    await server.stop();
  }
}, 120_000);
