// Middleware for Express 4 and 5. It imports only the types of Express.

import type { Request, RequestHandler, Response } from "express";
import { known, list, text } from "./arguments.js";
import type { Client } from "./client.js";
import { PortcullisError, usage } from "./errors.js";
import { type Id, objectRef, typeName } from "./ids.js";
import type { Context } from "./requests.js";

type FromRequest<T> = (request: Request, response: Response) => T | Promise<T>;

export interface GuardOptions {
  /** Returns the ID of the authenticated user, not escaped, or nothing if there is none. */
  user: FromRequest<Id | null | undefined>;
  /** Defaults to `user`. */
  userType?: string;
  permission: string;
  resourceType: string;
  /** Returns the ID of the resource, not escaped. Anything but one ID is denied. */
  resourceId: FromRequest<Id | string[] | undefined>;
  /** Returns the parameters of caveats. */
  context?: FromRequest<Context>;
  /** Returns contextual relationships, such as the groups in the user's token. Build them with `objectRef`. */
  relationships?: FromRequest<readonly string[]>;
  /** Receives the cause of a 503. By default, it is written to the console. */
  onUnavailable?: (error: PortcullisError, request: Request) => unknown;
}

/**
 * Returns middleware that passes a request on only if its user has the permission. Otherwise it answers 401 without a
 * user, 403 on a denial, and 503 if no node can decide. Other errors, such as a misspelt permission or a rejected API key,
 * go to the application's error handler, which by default answers 500.
 */
export function guard(client: Client, options: GuardOptions): RequestHandler {
  known(options, [
    "user",
    "userType",
    "permission",
    "resourceType",
    "resourceId",
    "context",
    "relationships",
    "onUnavailable",
  ]);
  const { user, resourceId, context, relationships = () => [], onUnavailable = log } = options;
  if (typeof user !== "function" || typeof resourceId !== "function")
    throw usage("`user` and `resourceId` must be functions");
  const userType = typeName(options.userType ?? "user");
  const resourceType = typeName(options.resourceType);
  const permission = text("permission", options.permission);

  async function refusal(request: Request, response: Response): Promise<number | undefined> {
    const subject = refOrNothing(userType, await user(request, response));
    if (subject === undefined) return 401;
    const resource = refOrNothing(resourceType, await resourceId(request, response));
    if (resource === undefined) return 403;
    const checkOptions = {
      context: await context?.(request, response),
      relationships: list("relationships", await relationships(request, response)),
    };
    try {
      return (await client.isAllowed(subject, permission, resource, checkOptions)) ? undefined : 403;
    } catch (error) {
      if (!(error instanceof PortcullisError) || !["unavailable", "too_old", "resource_exhausted"].includes(error.kind))
        throw error;
      // An unhandled rejection would end the process, and waiting for the callback would delay the response.
      Promise.resolve(onUnavailable(error, request)).catch((cause: unknown) => {
        console.error("portcullis: `onUnavailable` failed:", cause);
      });
      return 503;
    }
  }

  return (request, response, next) => {
    refusal(request, response)
      .then((status) => {
        if (status === undefined) next();
        else response.sendStatus(status);
      })
      .catch((error: unknown) => {
        // Express would go on to the handler if a callback threw `undefined`, and to the next route on "route".
        next(error instanceof Error ? error : new Error("a callback of the guard failed", { cause: error }));
      });
  };
}

/** No object has an ID that cannot be escaped, such as one that is too long. */
function refOrNothing(type: string, id: Id | string[] | null | undefined): string | undefined {
  if (id === undefined || id === null || Array.isArray(id)) return undefined;
  try {
    return objectRef(type, id);
  } catch {
    return undefined;
  }
}

function log(error: PortcullisError): void {
  console.error(`portcullis: no decision: ${error.message}`);
}
