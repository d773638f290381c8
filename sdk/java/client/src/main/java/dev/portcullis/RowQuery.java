package dev.portcullis;

import java.util.List;
import java.util.Optional;

/**
 * Asks the application for the first {@link #limit} rows that sort after {@link #after}.
 *
 * @param <R> the application's row
 */
public final class RowQuery<R> {
  private final R after;
  private final int limit;
  private final List<String> ids;

  RowQuery(R after, int limit, List<String> ids) {
    this.after = after;
    this.limit = limit;
    this.ids = ids;
  }

  /** Returns the row to continue after, which the user may be unable to see. It is absent before the first row. */
  public Optional<R> after() {
    return Optional.ofNullable(after);
  }

  /** Returns how many rows to fetch. Fewer rows mean that no more follow. */
  public int limit() {
    return limit;
  }

  /** Returns the unescaped IDs of the only rows that are wanted, if they are known. The list is never empty. */
  public Optional<List<String>> ids() {
    return Optional.ofNullable(ids);
  }
}
