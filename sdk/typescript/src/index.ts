export { Code } from "@connectrpc/connect";
export { Client } from "./client.js";
export type {
  AccessRequestOptions,
  FoundResource,
  FoundSubject,
  GrantOptions,
  RelationshipUpdates,
  WatchOptions,
  Written,
} from "./client.js";
export type { Decision, FailedCheck } from "./decisions.js";
export { type ErrorKind, PortcullisError } from "./errors.js";
export {
  type AccessRequest,
  AccessRequest_State as RequestState,
  type ApprovalStatus,
} from "./gen/portcullis/v1/access_requests_pb.js";
export { ChangeKind } from "./gen/portcullis/v1/watch_pb.js";
export { escapeId, type Id, objectRef, parseObjectRef } from "./ids.js";
export type { PermittedIdsOptions, PermittedPageOptions, RowPage, RowQuery } from "./lists.js";
export type { Page, PageOptions } from "./lookups.js";
export type { ClientOptions } from "./options.js";
export type {
  BatchOptions,
  CallOptions,
  Check,
  CheckOptions,
  Consistency,
  Context,
  DecisionsOptions,
  LookupOptions,
  ReadOptions,
  RelationshipFilter,
  WriteOptions,
} from "./requests.js";
export type { WatchEvent } from "./watch.js";
