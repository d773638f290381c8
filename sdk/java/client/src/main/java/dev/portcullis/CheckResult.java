package dev.portcullis;

import dev.portcullis.v1.BatchCheckResult;
import dev.portcullis.v1.CheckResponse;
import dev.portcullis.v1.Decision;
import dev.portcullis.v1.Evaluation;
import java.util.List;
import java.util.Optional;

/** The decision of a check or, in a batch, the error of one. */
public final class CheckResult {
  private final CheckResponse response;
  private final PortcullisException error;

  private CheckResult(CheckResponse response, PortcullisException error) {
    this.response = response;
    this.error = error;
  }

  /** Returns whether access is allowed. It is false for a conditional decision and for an error. */
  public boolean isAllowed() {
    return response.getDecision() == Decision.DECISION_ALLOW;
  }

  /** Returns whether the decision depends on the caveat parameters in {@link #missing}. */
  public boolean isConditional() {
    return response.getDecision() == Decision.DECISION_CONDITIONAL;
  }

  /** Returns the caveat parameters that a conditional decision lacks. */
  public List<String> missing() {
    return response.getMissingList();
  }

  /** Returns a grant that allows the access, if one is needed. */
  public Optional<String> grantId() {
    return response.getGrantId().isEmpty() ? Optional.empty() : Optional.of(response.getGrantId());
  }

  /** Returns the revision and the node of the decision. */
  public Evaluation evaluation() {
    return response.getEvaluation();
  }

  /** Returns why this item of a batch failed. A single check throws instead. */
  public Optional<PortcullisException> error() {
    return Optional.ofNullable(error);
  }

  static CheckResult of(CheckResponse response) {
    return switch (response.getDecision()) {
      case DECISION_ALLOW, DECISION_DENY, DECISION_CONDITIONAL -> new CheckResult(response, null);
      case DECISION_UNSPECIFIED, UNRECOGNIZED -> throw Errors.malformed("has an unknown decision");
    };
  }

  static CheckResult of(BatchCheckResult item, Evaluation evaluation) {
    CheckResponse.Builder response = CheckResponse.newBuilder().setEvaluation(evaluation);
    if (!item.getErrorReason().isEmpty() || !item.getErrorMessage().isEmpty()) {
      return new CheckResult(response.build(), Errors.ofItem(item.getErrorReason(), item.getErrorMessage()));
    }
    return of(response.setDecisionValue(item.getDecisionValue()).addAllMissing(item.getMissingList())
        .setGrantId(item.getGrantId()).build());
  }
}
