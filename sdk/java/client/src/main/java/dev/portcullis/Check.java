package dev.portcullis;

import dev.portcullis.v1.CheckItem;
import java.util.Map;

/** Asks whether a subject has a permission on a resource. */
public final class Check {
  final CheckItem item;

  private Check(CheckItem.Builder item) {
    this.item = item.build();
  }

  /** Returns a check without caveat parameters. */
  public static Check of(Ref subject, String permission, Ref resource) {
    return new Check(CheckItem.newBuilder().setSubject(subject.toString())
        .setPermission(Require.text("permission", permission)).setResource(resource.toString()));
  }

  /** Sets the parameters of caveats: strings, numbers, booleans, instants, UUIDs, and collections or maps of them. */
  public Check withContext(Map<String, ?> parameters) {
    return new Check(item.toBuilder().setContext(Encoding.context(parameters)));
  }

  @Override
  public String toString() {
    return item.getResource() + "#" + item.getPermission() + "@" + item.getSubject();
  }
}
