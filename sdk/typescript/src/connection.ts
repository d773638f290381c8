// One HTTP/2 connection to a node, opened on demand.
//
// It replaces Connect's session manager, which has no connection timeout, and whose errors do not tell whether a request
// was sent. Whether a write may have been applied depends on that.

import type { Interceptor } from "@connectrpc/connect";
import http2 from "node:http2";
import net from "node:net";
import tls from "node:tls";
import { messageOf } from "./errors.js";

const CONNECT_TIMEOUT_MS = 2_000;
const PING_EVERY_MS = 5_000;
const PING_TIMEOUT_MS = 2_000;
/** The default of 64 KiB would limit a stream to that much per round trip. */
const WINDOW_BYTES = 1024 * 1024;
/** Above the default of 10 MB, Node refuses new streams, which a few large batches would cause. */
const SESSION_MEMORY_MB = 512;

export interface Target {
  /** The configured host, which TLS verifies. */
  host: string;
  port: number;
  /** The address to connect to, if the host has several. */
  address?: string;
  tls?: TlsSettings;
  interceptors: Interceptor[];
}

export interface TlsSettings {
  context: tls.SecureContext;
  /** The name to verify instead of the host. */
  serverName?: string;
}

/** No connection could be opened. */
export class ConnectionError extends Error {
  /** Whether the node accepted the connection and then hung, as opposed to a wrong address or TLS setting. */
  readonly isHung: boolean;
  /** Whether the handshake failed, which usually means a wrong TLS setting. */
  readonly isHandshake: boolean;

  constructor(message: string, stage: "connect" | "handshake" | "hung", cause?: unknown) {
    super(message, { cause });
    this.isHung = stage === "hung";
    this.isHandshake = stage === "handshake";
  }
}

/** Receives the outcome of each attempt to connect, even if the call that began it has gone to another node. */
export type OpenListener = (error?: ConnectionError) => void;

export class Connection {
  readonly authority: string;
  readonly #target: Target;
  /** Every session that is still open, with its number of streams. One that is shutting down may still have some. */
  readonly #sessions = new Map<http2.ClientHttp2Session, number>();
  #current?: { session: http2.ClientHttp2Session; ready: Promise<void> };
  #isRetired = false;
  readonly #onOpen: OpenListener;

  constructor(target: Target, onOpen: OpenListener) {
    const host = net.isIPv6(target.host) ? `[${target.host}]` : target.host;
    this.authority = new URL(`${target.tls ? "https" : "http"}://${host}:${String(target.port)}`).origin;
    this.#target = target;
    this.#onOpen = onOpen;
  }

  async request(method: string, path: string, headers: http2.OutgoingHttpHeaders): Promise<http2.ClientHttp2Stream> {
    if (this.#isRetired) throw new ConnectionError("the connection was closed", "connect");
    if (!this.#current || this.#current.session.closed || this.#current.session.destroyed) this.#current = this.#open();
    const { session, ready } = this.#current;
    await ready;
    let stream;
    try {
      stream = session.request({ ...headers, ":method": method, ":path": path });
    } catch (error) {
      session.close();
      throw new ConnectionError(messageOf(error), "connect", error);
    }
    this.#count(session, 1);
    stream.once("close", () => {
      this.#count(session, -1);
    });
    return stream;
  }

  notifyResponseByteRead(): void {
    // Pings are sent regardless of traffic.
  }

  /** Closes the connection once its calls have ended. */
  retire(): void {
    this.#isRetired = true;
    this.#current?.session.close();
  }

  /** Closes the connection, which fails its calls. */
  close(): void {
    this.#isRetired = true;
    for (const session of this.#sessions.keys()) {
      // The socket stays open until its writes are flushed, which a hung node prevents.
      session.unref();
      session.destroy(new Error("the client was closed"));
    }
  }

  /** Lets the process exit while a session is idle. */
  #count(session: http2.ClientHttp2Session, change: number): void {
    const before = this.#sessions.get(session);
    if (before === undefined) return;
    this.#sessions.set(session, before + change);
    if (before + change > 0) session.ref();
    else session.unref();
  }

  #open(): { session: http2.ClientHttp2Session; ready: Promise<void> } {
    const socket = openSocket(this.#target);
    const session = http2.connect(this.authority, {
      createConnection: () => socket,
      maxSessionMemory: SESSION_MEMORY_MB,
      settings: { enablePush: false, initialWindowSize: WINDOW_BYTES },
    });
    this.#sessions.set(session, 0);
    session.once("close", () => {
      this.#sessions.delete(session);
      socket.destroy();
    });
    const ready = new Promise<void>((resolve, reject) => {
      let isAccepted = false;
      socket.once("connect", () => (isAccepted = true));
      const cancelTimeout = unlessCancelled(CONNECT_TIMEOUT_MS, () => {
        reject(new ConnectionError(`connecting to ${this.authority} timed out`, isAccepted ? "hung" : "connect"));
        session.destroy();
        socket.destroy();
      });
      const fail = (error: unknown): void => {
        cancelTimeout();
        const hint = this.#target.tls
          ? "check `caFile` and `serverName`, and that the node uses TLS"
          : "if the node uses TLS, give `caFile`";
        const message = `cannot connect to ${this.authority}: ${messageOf(error)}${isAccepted ? `: ${hint}` : ""}`;
        reject(new ConnectionError(message, isAccepted ? "handshake" : "connect", error));
      };
      // The listener stays, because an error without one would end the process. Streams report later errors.
      session.on("error", fail);
      session.once("close", () => {
        fail("the connection was closed");
      });
      // Only the node's settings prove that it is alive and has accepted the handshake.
      session.once("remoteSettings", () => {
        cancelTimeout();
        if (session.destroyed) return;
        session.setLocalWindowSize(4 * WINDOW_BYTES);
        keepAlive(session, socket);
        resolve();
      });
    });
    ready.then(
      () => {
        this.#onOpen();
      },
      (error: unknown) => {
        if (error instanceof ConnectionError && !this.#isRetired) this.#onOpen(error);
      },
    );
    return { session, ready };
  }
}

function openSocket({ host, port, address = host, tls: settings }: Target): net.Socket {
  if (!settings) return net.connect({ host: address, port });
  const name = settings.serverName ?? host;
  return tls.connect({
    host: address,
    port,
    secureContext: settings.context,
    servername: net.isIP(name) ? undefined : name,
    checkServerIdentity: (_, certificate) => tls.checkServerIdentity(name, certificate),
    // Without this, NODE_TLS_REJECT_UNAUTHORIZED=0 would send the credential to anyone.
    rejectUnauthorized: true,
    ALPNProtocols: ["h2"],
  });
}

/** Ends the session if the node stops answering pings, so that its streams fail instead of hanging. */
function keepAlive(session: http2.ClientHttp2Session, socket: net.Socket): void {
  const pings = setInterval(() => {
    if (session.destroyed || session.closed) return;
    const cancelTimeout = unlessCancelled(PING_TIMEOUT_MS, () => {
      session.destroy(new Error("the node does not answer pings"));
      socket.destroy();
    });
    session.ping(cancelTimeout);
  }, PING_EVERY_MS).unref();
  session.once("close", () => {
    clearInterval(pings);
  });
}

/** Runs `expire` after a delay, but only after pending input, because a blocked event loop is not the node's fault. */
function unlessCancelled(delayMs: number, expire: () => void): () => void {
  let immediate: NodeJS.Immediate | undefined;
  const timer = setTimeout(() => (immediate = setImmediate(expire)), delayMs).unref();
  return () => {
    clearTimeout(timer);
    clearImmediate(immediate);
  };
}
