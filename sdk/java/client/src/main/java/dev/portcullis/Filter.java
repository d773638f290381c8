package dev.portcullis;

import dev.portcullis.v1.RelationshipFilter;

/** Selects the relationships that match all of its parts. The generated stubs have more fields. */
public final class Filter {
  private static final Filter ALL = new Filter(RelationshipFilter.newBuilder());

  final RelationshipFilter message;

  private Filter(RelationshipFilter.Builder message) {
    this.message = message.build();
  }

  /** Selects the relationships of one resource, which must be an object. */
  public static Filter byResource(Ref resource) {
    // An empty ID would match every resource of the type.
    resource.id();
    return new Filter(ALL.message.toBuilder().setResourceType(resource.type()).setResourceId(resource.escapedId()));
  }

  /** Selects the relationships of all resources of a type. */
  public static Filter byResourceType(String type) {
    return new Filter(ALL.message.toBuilder().setResourceType(Require.text("resource type", type)));
  }

  /** Selects the relationships with a relation, on resources of any type. */
  public static Filter byRelation(String relation) {
    return ALL.andRelation(relation);
  }

  /** Selects the relationships of a subject, such as {@code user:alice} or {@code group:eng#member}. */
  public static Filter bySubject(Ref subject) {
    return ALL.andSubject(subject);
  }

  /** Returns the filter with this relation, in place of any other. */
  public Filter andRelation(String relation) {
    return new Filter(message.toBuilder().setRelation(Require.text("relation", relation)));
  }

  /** Returns the filter with this subject, in place of any other. */
  public Filter andSubject(Ref subject) {
    return new Filter(message.toBuilder().setSubject(subject.toString()));
  }
}
