package dev.portcullis;

import java.time.Instant;
import java.util.Map;

/** The fact {@code resource#relation@subject}, optionally with a caveat and an expiration. */
public final class Relationship {
  private final String text;

  private Relationship(String text) {
    this.text = text;
  }

  /** Returns the relationship in which a subject has a relation to a resource. */
  public static Relationship of(Ref resource, String relation, Ref subject) {
    return new Relationship(resource.toString() + "#" + Ref.name("relation", relation) + "@" + subject.toString());
  }

  /** Takes text whose IDs are already escaped, such as a constant. Never pass it outside input. */
  public static Relationship raw(String text) {
    return new Relationship(Require.text("relationship", text));
  }

  /** Adds a caveat and its stored parameters, which may be empty. Call it before {@link #withExpiration}. */
  public Relationship withCaveat(String name, Map<String, ?> parameters) {
    String stored = parameters.isEmpty() ? "" : ":" + Encoding.context(parameters);
    Require.that(Require.text("caveat", name).matches("[\\w/|=+.-]+"), "`" + name + "` is not the name of a caveat");
    return new Relationship(text + "[" + name + stored + "]");
  }

  /** Adds the time at which the relationship ends. */
  public Relationship withExpiration(Instant time) {
    return new Relationship(text + "[expiration:" + time.toString() + "]");
  }

  /** Returns the part before {@code #}. */
  public Ref resource() {
    return Ref.raw(text.substring(0, text.indexOf('#')));
  }

  /** Returns the part between {@code #} and {@code @}. */
  public String relation() {
    return text.substring(text.indexOf('#') + 1, subjectStart() - 1);
  }

  /** Returns the subject, without any caveat or expiration. */
  public Ref subject() {
    int bracket = text.indexOf('[');
    return Ref.raw(text.substring(subjectStart(), bracket < 0 ? text.length() : bracket));
  }

  /** Returns the escaped text, as the generated stubs take it. */
  @Override
  public String toString() {
    return text;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Relationship relationship && text.equals(relationship.text);
  }

  @Override
  public int hashCode() {
    return text.hashCode();
  }

  /** A resource's ID may have {@code @}, but not {@code #}. */
  private int subjectStart() {
    return text.indexOf('@', text.indexOf('#')) + 1;
  }
}
