// Serves `GET /documents/ID` to the users who may view the document. See docs/integrate/clients.md.
//
//   npm ci --prefix ../../sdk/typescript && npm ci --ignore-scripts
//   node service.ts HOST:PORT,HOST:PORT LISTEN_PORT

import express from "express";
import { Client } from "Portcullis-SDK";
import { guard } from "Portcullis-SDK/express";

const [endpoints, port] = process.argv.slice(2);
if (!endpoints || !port) {
  console.error("usage: service.ts HOST:PORT,HOST:PORT LISTEN_PORT");
  process.exit(2);
}
const client = new Client({
  endpoints: endpoints.split(","),
  caFile: process.env.PORTCULLIS_CA_FILE,
  apiKey: process.env.PORTCULLIS_API_KEY,
});

const mayView = guard(client, {
  // A real service takes the user from its session, or from a proxy that authenticates.
  user: (request) => request.get("X-User"),
  permission: "view",
  resourceType: "document",
  resourceId: (request) => request.params.id,
});

const app = express();
app.get("/documents/:id", mayView, (request, response) => {
  response.type("text").send(`the contents of ${String(request.params.id)}\n`);
});
app.listen(Number(port), "127.0.0.1", (error) => {
  if (error) throw error;
});
