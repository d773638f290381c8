package dev.portcullis;

import dev.portcullis.v1.FoundResource;
import dev.portcullis.v1.FoundSubject;
import java.util.List;

/** A result of a lookup. */
public final class Found {
  private final Ref ref;
  private final List<String> missing;
  private final List<Found> excluded;

  Found(FoundResource found) {
    ref = Ref.raw(found.getResource());
    missing = found.getMissingList();
    excluded = List.of();
  }

  Found(FoundSubject found) {
    ref = Ref.raw(found.getSubject());
    missing = found.getMissingList();
    excluded = found.getExcludedList().stream().map(Found::new).toList();
  }

  /** Returns the resource or the subject. */
  public Ref ref() {
    return ref;
  }

  /** Returns the caveat parameters on which a conditional result depends. */
  public List<String> missing() {
    return missing;
  }

  /** Returns the subjects that a wildcard does not cover, or covers only conditionally. */
  public List<Found> excluded() {
    return excluded;
  }

  @Override
  public String toString() {
    return ref.toString();
  }
}
