// Parses the options of a client.

import type { Interceptor } from "@connectrpc/connect";
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import net from "node:net";
import { createSecureContext } from "node:tls";
import { known, list, text } from "./arguments.js";
import type { Target, TlsSettings } from "./connection.js";
import { messageOf, usage } from "./errors.js";

const TIMEOUT_DEFAULT_MS = 5_000;
/** This outlasts the failure of one node in a wide-area cluster. */
const REMOVAL_TIMEOUT_DEFAULT_MS = 20_000;
const DECISION_AGE_DEFAULT_MS = 5_000;
const DURATION_MAX_MS = 24 * 3_600_000;

export interface ClientOptions {
  /** The nodes, each as `host:port`, nearest first. Each address of a DNS name is a node. */
  endpoints: readonly string[];
  /** Defaults to the API key's default tenant, or else `default`. */
  tenant?: string;
  /** The timeout for a call, including all retries. Defaults to 5,000. */
  timeoutMs?: number;
  /** The timeout for a write that removes access, once it has reached a node. Defaults to 20,000, unless `timeoutMs` is changed. */
  removalTimeoutMs?: number;
  /** A decision that arrives later than this after it was requested is discarded. Defaults to 5,000. */
  maxDecisionAgeMs?: number;
  /** The certificate authorities of the nodes, in PEM. Enables TLS, which the following options require. */
  caFile?: string;
  /** The name to verify in the nodes' certificates instead of each endpoint's host. */
  serverName?: string;
  /** The client certificate, followed by any intermediate certificates, in PEM. */
  certificateFile?: string;
  /** The private key of the client certificate, in PEM. */
  keyFile?: string;
  apiKey?: string;
  /** Returns a bearer token, such as a JWT. It is called for every call, so it should cache the token. */
  token?: () => string | Promise<string>;
  /** Connect's interceptors, for example for tracing. They see each attempt. */
  interceptors?: readonly Interceptor[];
}

export interface Settings {
  targets: readonly Target[];
  isSecure: boolean;
  tenant: string;
  actingFor?: string;
  timeoutMs: number;
  removalTimeoutMs: number;
  maxDecisionAgeMs: number;
  token?: () => string | Promise<string>;
}

const TLS_OPTIONS = ["serverName", "certificateFile", "keyFile", "apiKey", "token"] as const;

export function parseOptions(options: ClientOptions): Settings {
  known(options, [
    "endpoints",
    "tenant",
    "timeoutMs",
    "removalTimeoutMs",
    "maxDecisionAgeMs",
    "caFile",
    "interceptors",
    ...TLS_OPTIONS,
  ]);
  const tls = tlsSettings(options);
  const endpoints = new Set(list("endpoints", options.endpoints));
  if (endpoints.size === 0) throw usage("there is no endpoint: give at least one `host:port`");
  const timeoutMs = duration("timeoutMs", options.timeoutMs ?? TIMEOUT_DEFAULT_MS);
  const removalDefaultMs = timeoutMs === TIMEOUT_DEFAULT_MS ? REMOVAL_TIMEOUT_DEFAULT_MS : timeoutMs;
  const removalTimeoutMs = duration("removalTimeoutMs", options.removalTimeoutMs ?? removalDefaultMs);
  if (removalTimeoutMs < timeoutMs) throw usage("`removalTimeoutMs` cannot be shorter than `timeoutMs`");
  const interceptors = [...list("interceptors", options.interceptors ?? [])];
  if (interceptors.some((each) => typeof each !== "function")) throw usage("`interceptors` must be functions");
  return {
    targets: [...endpoints].map((endpoint) => ({ ...hostAndPort(endpoint), tls, interceptors })),
    isSecure: tls !== undefined,
    tenant: options.tenant === undefined ? "" : text("tenant", options.tenant),
    timeoutMs,
    removalTimeoutMs,
    maxDecisionAgeMs: duration("maxDecisionAgeMs", options.maxDecisionAgeMs ?? DECISION_AGE_DEFAULT_MS),
    token: tokenSource(options),
  };
}

/** Returns a credential without the line break that one from a file has. The error must not quote it. */
export function credential(value: unknown): string {
  if (typeof value === "string" && /^[\x21-\x7e]+$/.test(value.trim())) return value.trim();
  throw usage("the credential is empty, or contains characters that are not valid in an API key or token");
}

export function duration(name: string, value: number): number {
  if (Number.isFinite(value) && value > 0 && value <= DURATION_MAX_MS) return value;
  throw usage(`\`${name}\` must be a positive number of milliseconds, and at most a day`);
}

function hostAndPort(endpoint: string): { host: string; port: number } {
  const [, ipv6, name, digits] =
    /^(?:\[([\da-f:.]+)\]|([\w.-]+)):(\d+)$/i.exec(text("endpoints", endpoint).trim()) ?? [];
  const host = ipv6 ?? name;
  const port = Number(digits);
  if (!host || port === 0 || !URL.canParse(`http://${endpoint.trim()}`)) {
    throw usage(`\`${endpoint}\` is not an endpoint: give \`host:port\``);
  }
  return { host, port };
}

function tokenSource({ apiKey, token }: ClientOptions): Settings["token"] {
  if (apiKey === undefined) {
    if (token !== undefined && typeof token !== "function")
      throw usage("`token` must be a function: pass a fixed one as `apiKey`");
    return token;
  }
  if (token !== undefined) throw usage("give either `apiKey` or `token`");
  const key = credential(apiKey);
  return () => key;
}

function tlsSettings(options: ClientOptions): TlsSettings | undefined {
  const { caFile, serverName, certificateFile, keyFile } = options;
  if (caFile === undefined) {
    const given = TLS_OPTIONS.find((name) => options[name] !== undefined);
    if (given) throw usage(`\`${given}\` needs TLS: give the nodes' certificate authorities with \`caFile\``);
    return undefined;
  }
  if ((certificateFile === undefined) !== (keyFile === undefined))
    throw usage("give both `certificateFile` and `keyFile`");
  if (serverName !== undefined && !net.isIP(serverName) && !/^[\w.-]+$/.test(serverName)) {
    throw usage(`\`${serverName}\` is not a TLS server name: give a DNS name or an IP address, without a port`);
  }
  const ca = read("caFile", caFile);
  try {
    // Node accepts a bundle without a certificate, and then trusts nobody.
    new X509Certificate(ca);
  } catch (error) {
    throw usage(`\`${caFile}\` has no certificate in PEM format`, error);
  }
  const cert = certificateFile === undefined ? undefined : read("certificateFile", certificateFile);
  const key = keyFile === undefined ? undefined : read("keyFile", keyFile);
  try {
    return { context: createSecureContext({ ca, cert, key, minVersion: "TLSv1.3" }), serverName };
  } catch (error) {
    throw usage(`invalid client certificate or private key: ${messageOf(error)}`, error);
  }
}

function read(name: string, path: string): string {
  // Node's error would quote the "path", which may be a private key.
  if (text(name, path).includes("-----BEGIN")) throw usage(`\`${name}\` takes a path, not the contents of the file`);
  let contents;
  try {
    contents = readFileSync(path, "utf8");
  } catch (error) {
    throw usage(`cannot read \`${name}\`: ${messageOf(error)}`, error);
  }
  if (!contents.includes("-----BEGIN")) throw usage(`\`${path}\` is not in PEM format`);
  return contents;
}
