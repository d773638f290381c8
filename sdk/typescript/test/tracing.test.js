import { context, propagation, trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import assert from "node:assert/strict";
import { once } from "node:events";
import http2 from "node:http2";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { startTestServer } from "Portcullis-SDK/testing";
import { clientFor, SCHEMA } from "./fixtures.js";

/** The tag and the length of `parent_span_id` in an OTLP span. */
const PARENT_FIELD = "2208";

// This is the interceptor of README.md.
const propagate = (next) => (request) => {
  propagation.inject(context.active(), request.header, { set: (header, name, value) => header.set(name, value) });
  return next(request);
};

/** Receives the spans of the nodes that the test starts. Returns a function that waits for some bytes among them. */
async function startCollector(t) {
  let exported = Buffer.alloc(0);
  const server = http2.createServer(async (request, response) => {
    const body = await buffer(request).catch(() => Buffer.alloc(0));
    exported = Buffer.concat([exported, body]);
    response.setHeader("content-type", "application/grpc");
    response.addTrailers({ "grpc-status": "0" });
    response.end(Buffer.alloc(5));
    server.emit("export");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  process.env.OTEL_EXPORTER_OTLP_TRACES_ENDPOINT = `http://127.0.0.1:${server.address().port}`;
  return async (hex) => {
    while (!exported.includes(hex, "hex")) await once(server, "export", { signal: AbortSignal.timeout(60_000) });
  };
}

test("the trace of each kind of call continues in the node", async (t) => {
  new NodeTracerProvider().register();
  const awaitExport = await startCollector(t);
  const server = await startTestServer();
  t.after(() => server.stop());
  const client = clientFor(t, { endpoints: server.endpoints, interceptors: [propagate] });
  const calls = {
    write: () => client.writeSchema(SCHEMA),
    check: async () => assert.equal(await client.isAllowed("user:ann", "view", "document:plan"), false),
    lookup: async () => assert.deepEqual(await client.permittedIds("user:ann", "view", "document", { limit: 1 }), []),
    async watch() {
      for await (const event of client.watch()) return assert.ok(event.isCheckpoint);
    },
  };
  for (const [name, call] of Object.entries(calls)) {
    await t.test(name, () =>
      trace.getTracer("test").startActiveSpan(name, async (span) => {
        await call();
        await awaitExport(span.spanContext().traceId);
        await awaitExport(PARENT_FIELD + span.spanContext().spanId);
      }),
    );
  }
});

test("an interceptor must be a function", (t) => {
  assert.throws(() => clientFor(t, { endpoints: ["127.0.0.1:1"], interceptors: [{}] }), /must be functions/);
});
