package dev.portcullis;

import java.util.List;
import java.util.Optional;

/** A page of a lookup. Any page can be short or empty. */
public final class Page {
  private final List<Found> items;
  private final String nextToken;

  Page(List<Found> items, String nextToken) {
    this.items = List.copyOf(items);
    this.nextToken = nextToken;
  }

  /** Returns the results, in the order of their IDs. */
  public List<Found> items() {
    return items;
  }

  /** Returns the token for {@link PageRequest#after}, unless this is the last page. */
  public Optional<String> nextToken() {
    return nextToken.isEmpty() ? Optional.empty() : Optional.of(nextToken);
  }
}
