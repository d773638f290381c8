package dev.portcullis;

import dev.portcullis.v1.RelationshipUpdate;

/** One change in {@link Portcullis#write}. */
public final class Update {
  final RelationshipUpdate message;

  private Update(RelationshipUpdate.Operation operation, Relationship relationship) {
    message = RelationshipUpdate.newBuilder().setOperation(operation).setRelationship(relationship.toString()).build();
  }

  /** Creates a relationship, and fails the write if it exists. */
  public static Update create(Relationship relationship) {
    return new Update(RelationshipUpdate.Operation.OPERATION_CREATE, relationship);
  }

  /** Creates a relationship, or replaces its caveat and expiration. */
  public static Update touch(Relationship relationship) {
    return new Update(RelationshipUpdate.Operation.OPERATION_TOUCH, relationship);
  }

  /** Deletes a relationship if it exists. */
  public static Update delete(Relationship relationship) {
    return new Update(RelationshipUpdate.Operation.OPERATION_DELETE, relationship);
  }
}
