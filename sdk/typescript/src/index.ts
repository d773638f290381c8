export { Code } from "@connectrpc/connect";
export { Client } from "./client.js";
export type {
  Check,
  FoundResource,
  FoundSubject,
  GrantOptions,
  RelationshipUpdates,
  WatchOptions,
  Written,
} from "./client.js";
export type { Decision, FailedCheck } from "./decisions.js";
export { type ErrorKind, PortcullisError } from "./errors.js";
export { ChangeKind } from "./gen/portcullis/v1/watch_pb.js";
export { escapeId, type Id, objectRef, parseObjectRef } from "./ids.js";
export type { ClientOptions } from "./options.js";
export type {
  BatchOptions,
  CallOptions,
  CheckOptions,
  Consistency,
  Context,
  LookupOptions,
  ReadOptions,
  RelationshipFilter,
  WriteOptions,
} from "./requests.js";
export type { WatchEvent } from "./watch.js";
