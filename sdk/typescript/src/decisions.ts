// The results of checks. Only an explicit allow from a node becomes `allowed`.

import { PortcullisError } from "./errors.js";
import { type BatchCheckResult, type CheckResponse, Decision as Wire } from "./gen/portcullis/v1/authorization_pb.js";

/** The result of a check. Like every object it is truthy, so test `allowed`. */
export interface Decision {
  readonly allowed: boolean;
  readonly outcome: "allow" | "deny" | "conditional";
  /** The missing caveat parameters on which a conditional decision depends. */
  readonly missing: readonly string[];
  /** The ID of a grant that allows the access, or an empty string. */
  readonly grantId: string;
  /** The consistency token of the revision at which the check was evaluated. */
  readonly token: string;
}

/** A check of a batch that could not be evaluated. */
export interface FailedCheck {
  readonly allowed: false;
  readonly outcome: "error";
  /** The documented reason, such as `PERMISSION_NOT_FOUND`. */
  readonly reason: string;
  readonly message: string;
}

const OUTCOMES = new Map<Wire, Decision["outcome"]>([
  [Wire.ALLOW, "allow"],
  [Wire.DENY, "deny"],
  [Wire.CONDITIONAL, "conditional"],
]);

export function decisionOf(response: CheckResponse): Decision {
  const result = resultOf(response, response.evaluation?.position?.token ?? "");
  if (result.outcome === "error") throw new PortcullisError("internal", result.message);
  return result;
}

export function resultOf(result: CheckResponse | BatchCheckResult, token: string): Decision | FailedCheck {
  if ("errorReason" in result && (result.errorReason || result.errorMessage)) {
    return { allowed: false, outcome: "error", reason: result.errorReason, message: result.errorMessage };
  }
  const outcome = OUTCOMES.get(result.decision);
  if (!outcome) {
    const message = `the node sent the unknown decision ${String(result.decision)}`;
    return { allowed: false, outcome: "error", reason: "", message };
  }
  return { allowed: outcome === "allow", outcome, missing: result.missing, grantId: result.grantId, token };
}
