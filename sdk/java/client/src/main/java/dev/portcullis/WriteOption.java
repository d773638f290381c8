package dev.portcullis;

import dev.portcullis.v1.CheckItem;
import dev.portcullis.v1.Precondition;
import dev.portcullis.v1.WriteOptions;

/** Configures a write. */
public final class WriteOption {
  private final WriteOptions message;

  private WriteOption(WriteOptions.Builder message) {
    this.message = message.build();
  }

  /**
   * Makes a repeated write return the first one's outcome. Without it, the client generates a key, which covers only
   * its own retries within the call.
   */
  public static WriteOption idempotencyKey(String key) {
    return new WriteOption(WriteOptions.newBuilder().setIdempotencyKey(Require.text("idempotency key", key)));
  }

  /** Records why the write was made. */
  public static WriteOption reason(String reason) {
    return new WriteOption(WriteOptions.newBuilder().setReason(Require.text("reason", reason)));
  }

  /** Fails the write with {@code PRECONDITION_FAILED} unless the check allows at the revision just before it. */
  public static WriteOption onlyIf(Check check) {
    CheckItem item = check.item;
    String guard = "check:" + item.getResource() + "#" + item.getPermission() + "@" + item.getSubject();
    // A separator in a name would make it another check.
    Require.that(!guard.contains(" ") && !item.getResource().contains("#") && !item.getPermission().contains("@"),
        "`" + check + "` is not a check: escape its IDs");
    return precondition(Precondition.newBuilder().setExpectation(Precondition.Expectation.EXPECTATION_EXISTS)
        .setGrant(item.getContext().isEmpty() ? guard : guard + " " + item.getContext()).build());
  }

  /** Fails the write with {@code PRECONDITION_FAILED} unless this holds. It may be given several times. */
  public static WriteOption precondition(Precondition precondition) {
    return new WriteOption(WriteOptions.newBuilder().addPreconditions(precondition));
  }

  static WriteOptions combine(WriteOption... options) {
    WriteOptions.Builder combined = WriteOptions.newBuilder();
    for (WriteOption option : options) {
      combined.mergeFrom(option.message);
    }
    return combined.build();
  }
}
