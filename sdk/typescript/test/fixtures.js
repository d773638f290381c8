import { connectNodeAdapter } from "@connectrpc/connect-node";
import { once } from "node:events";
import http2 from "node:http2";
import { Client } from "Portcullis-SDK";

/** Long enough for a machine under load. */
export const PATIENT = { timeoutMs: 60_000, maxDecisionAgeMs: 60_000 };

export const SCHEMA = `
caveat at_office(ip string) { ip == "office" }
definition user {}
definition group { relation member: user }
definition folder {}
definition document {
    relation parent: folder
    relation viewer: user | user:* | group#member | user with at_office
    relation banned: user
    permission view = viewer - banned
}`;

export async function all(iterator) {
  const items = [];
  for await (const item of iterator) items.push(item);
  return items;
}

export function clientFor(t, options) {
  const client = new Client({ ...PATIENT, ...options });
  t.after(() => client.close());
  return client;
}

/** Starts a server for the responses that a real node cannot be made to give. `drop` breaks its connections. */
export async function fakeNode(t, routes, host = "127.0.0.1", port = 0) {
  const sockets = [];
  const server = http2.createServer(connectNodeAdapter({ routes }));
  server.on("connection", (socket) => sockets.push(socket));
  await once(server.listen(port, host), "listening");
  const drop = () => sockets.forEach((socket) => socket.destroy());
  t.after(() => {
    server.close();
    drop();
  });
  return { endpoint: `${host}:${server.address().port}`, port: server.address().port, drop };
}

/** A handler that does not answer. It ends with its call, because its deadline would keep the process alive. */
export async function never(_, { signal }) {
  if (!signal.aborted) await once(signal, "abort");
  throw signal.reason;
}
