package dev.portcullis;

import dev.portcullis.v1.ListSubjectsRequest;
import java.util.Map;

/** Asks for the subjects of a type that have a permission on a resource. */
public final class SubjectLookup {
  final ListSubjectsRequest request;
  final boolean includesConditional;

  private SubjectLookup(ListSubjectsRequest.Builder request, boolean includesConditional) {
    this.request = request.build();
    this.includesConditional = includesConditional;
  }

  /** Returns a strict lookup that omits conditional results. The type is like {@code user} or {@code group#member}. */
  public static SubjectLookup of(Ref resource, String permission, String subjectType) {
    return new SubjectLookup(ListSubjectsRequest.newBuilder().setStrict(true).setResource(resource.toString())
        .setPermission(Require.text("permission", permission))
        .setSubjectType(Require.text("subject type", subjectType)), false);
  }

  /** Sets the parameters of caveats, as in {@link Check#withContext}. */
  public SubjectLookup withContext(Map<String, ?> parameters) {
    return new SubjectLookup(request.toBuilder().setContext(Encoding.context(parameters)), includesConditional);
  }

  /** Adds the results that depend on missing caveat parameters, which are not allowed yet. */
  public SubjectLookup withConditional() {
    return new SubjectLookup(request.toBuilder(), true);
  }

  /** Works like {@link ResourceLookup#withStrict}. */
  public SubjectLookup withStrict(boolean isStrict) {
    return new SubjectLookup(request.toBuilder().setStrict(isStrict), includesConditional);
  }
}
