package dev.portcullis;

/** Selects a page of a lookup. */
public final class PageRequest {
  static final PageRequest UNLIMITED = new PageRequest(0, "");

  final int size;
  final String token;

  private PageRequest(int size, String token) {
    this.size = size;
    this.token = token;
  }

  /** Returns the first page, with at most this many results, not counting a wildcard. */
  public static PageRequest ofSize(int size) {
    Require.that(size > 0, "the page size must be positive");
    return new PageRequest(size, "");
  }

  /** Continues after the {@link Page#nextToken} of a page of the same lookup. */
  public PageRequest after(String token) {
    return new PageRequest(size, Require.text("page token", token));
  }
}
