package dev.portcullis;

import java.util.List;

/**
 * A page of permitted rows. Only the last page is short.
 *
 * @param <R> the application's row
 */
public final class RowPage<R> {
  private final List<R> rows;
  private final boolean hasMore;

  RowPage(List<R> rows, boolean hasMore) {
    this.rows = List.copyOf(rows);
    this.hasMore = hasMore;
  }

  /** Returns the rows, in the order of the application's query. */
  public List<R> rows() {
    return rows;
  }

  /** Returns whether a permitted row follows. Pass the last row to {@link RowPageRequest.Builder#after} to get it. */
  public boolean hasMore() {
    return hasMore;
  }
}
