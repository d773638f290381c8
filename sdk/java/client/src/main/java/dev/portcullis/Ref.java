package dev.portcullis;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.regex.Pattern;

/**
 * An object such as {@code document:plan}, a userset such as {@code group:eng#member}, or a wildcard.
 *
 * <p>Calls take no strings here, because in {@code "user:" + id} an ID such as {@code *} would change their meaning.
 */
public final class Ref {
  private static final int ID_BYTES_MAX = 1_024;
  private static final Pattern NAME = Pattern.compile("[a-z][a-z0-9_]*(/[a-z][a-z0-9_]*)*");
  private static final Pattern PSEUDONYM = Pattern.compile("~[0-9a-f]{40}");
  private static final HexFormat HEX = HexFormat.of().withUpperCase();

  private final String text;

  private Ref(String text) {
    this.text = text;
  }

  /**
   * Returns {@code type:id} for any ID of the application, with the characters escaped that an ID cannot have.
   *
   * @throws IllegalArgumentException if the type is malformed, or the ID is empty or escapes to over 1,024 bytes
   */
  public static Ref object(String type, String id) {
    // The encoder would replace a lone surrogate by `?`, which gives two IDs the same name.
    Require.that(StandardCharsets.UTF_8.newEncoder().canEncode(Require.text("ID", id)), "the ID is not valid Unicode");
    String escaped = escape(id);
    Require.that(escaped.length() <= ID_BYTES_MAX, "the escaped ID is longer than " + ID_BYTES_MAX + " bytes");
    return new Ref(name("type", type) + ":" + escaped);
  }

  /** Returns the subjects that have a relation to an object, such as {@code group:eng#member}. */
  public static Ref userset(String type, String id, String relation) {
    return new Ref(object(type, id) + "#" + name("relation", relation));
  }

  /** Returns all subjects of a type, such as {@code user:*}. */
  public static Ref wildcard(String type) {
    return new Ref(name("type", type) + ":*");
  }

  /** Takes text that is already escaped, such as a constant or a field of a response. Never pass it outside input. */
  public static Ref raw(String text) {
    return new Ref(Require.text("object", text));
  }

  /** Returns the part before the first colon. */
  public String type() {
    int colon = text.indexOf(':');
    Require.that(colon > 0, "`" + text + "` is not an object: expected `type:id`");
    return name("type", text.substring(0, colon));
  }

  /**
   * Returns the unescaped ID. The pseudonym of an erased subject is returned unchanged.
   *
   * @throws IllegalArgumentException for a userset, a wildcard or a malformed object
   */
  public String id() {
    String escaped = escapedId();
    if (isPseudonym()) {
      return escaped;
    }
    String id = URLDecoder.decode(escaped.replace("+", "%2B"), StandardCharsets.UTF_8);
    // An ID has one spelling, so that a lock or a revocation cannot miss its target through another.
    Require.that(!id.isEmpty() && escaped.length() <= ID_BYTES_MAX && escape(id).equals(escaped),
        "`" + text + "` is not an object: its ID is not the escaped form of any text");
    return id;
  }

  /** Returns the escaped text, as the generated stubs take it. */
  @Override
  public String toString() {
    return text;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Ref ref && text.equals(ref.text);
  }

  @Override
  public int hashCode() {
    return text.hashCode();
  }

  String escapedId() {
    return text.substring(type().length() + 1);
  }

  boolean isPseudonym() {
    return PSEUDONYM.matcher(escapedId()).matches();
  }

  static String name(String role, String name) {
    Require.that(NAME.matcher(Require.text(role, name)).matches(), "`" + name + "` is not a valid " + role);
    return name;
  }

  private static String escape(String id) {
    StringBuilder escaped = new StringBuilder(id.length());
    for (byte b : id.getBytes(StandardCharsets.UTF_8)) {
      if (b > 0 && (Character.isLetterOrDigit(b) || "/_|-=+.@:".indexOf(b) >= 0)) {
        escaped.append((char) b);
      } else {
        escaped.append('%').append(HEX.toHexDigits(b));
      }
    }
    return escaped.toString();
  }
}
