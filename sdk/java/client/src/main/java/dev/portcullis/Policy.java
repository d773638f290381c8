package dev.portcullis;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.portcullis.v1.RelationshipUpdate;
import dev.portcullis.v1.WriteOptions;
import dev.portcullis.v1.WriteRelationshipsRequest;
import io.grpc.MethodDescriptor;
import java.util.Set;
import java.util.UUID;
import java.util.regex.Pattern;

/** How a call is attempted. */
enum Policy {
  /** Is hedged, and the age of its response is limited. */
  DECISION,
  READ,
  /** Is repeated under an idempotency key. */
  WRITE,
  /** A write that gets more time once it has reached a node. */
  REMOVAL,
  /** Goes to another node only if it changed nothing. */
  UNREPEATABLE_WRITE,
  /** Goes to another node only before its first message. */
  STREAM,
  /** A stream without a deadline, on a connection of its own. */
  ENDLESS_STREAM;

  // The tables omit the service, because no two services have a method of the same name.
  private static final Pattern DECISIONS = Pattern.compile("(Check|BatchCheck|LookupPermissions|Explain)(Contextual)?");
  private static final Pattern ENDLESS = Pattern.compile("Watch|WatchInParts|WatchCheck|StreamCheck");
  private static final Pattern READS =
      Pattern.compile("(Get|List|Read|Prove).*|Status|StateHash|WhoAmI|LocateTenants|ValidateSchema|ClassifyUpdates");
  /** These have options, but no stored outcome that a repetition could return. Most return a secret. */
  private static final Set<String> UNKEYED_WRITES = Set.of("CreateApiKey", "RotateApiKey", "CreateJoinToken",
      "CreateWebhook", "CreateSlackWebhook", "RotateWebhookSecret", "RotateSigningKey", "RotateAuthority",
      "ImportAuthority", "EraseSubject", "EraseSubjects", "PruneAuditLog");
  private static final Pattern REMOVALS = Pattern.compile("(Apply|Delete|Revoke|Update|Edit|Replace|Offboard).*"
      + "|WriteSchema|WriteRoutes|RelinquishGrant|RetractReview|(Review|Withdraw|Cancel|Approve)AccessRequest"
      + "|(Decide|Complete)AccessReview|CreateLock|DeactivateSubject|Set(Scim|Transmitter|RiskScore|NotBefore)"
      + "|DropAuthority|BlockCaller");

  /** Treats a unary method that it does not recognize as a write that cannot be repeated. */
  static Policy of(MethodDescriptor<?, ?> method, Message request) {
    String name = method.getBareMethodName();
    if (method.getType() != MethodDescriptor.MethodType.UNARY) {
      return isEndless(method) ? ENDLESS_STREAM : STREAM;
    } else if (DECISIONS.matcher(name).matches()) {
      return DECISION;
    } else if (optionsField(request) != null && !UNKEYED_WRITES.contains(name)) {
      return REMOVALS.matcher(name).matches() || narrowsAccess(request) ? REMOVAL : WRITE;
    }
    return READS.matcher(name).matches() ? READ : UNREPEATABLE_WRITE;
  }

  static boolean isEndless(MethodDescriptor<?, ?> method) {
    return ENDLESS.matcher(method.getBareMethodName()).matches();
  }

  boolean isWrite() {
    return this == WRITE || this == REMOVAL || this == UNREPEATABLE_WRITE;
  }

  boolean isStream() {
    return this == STREAM || this == ENDLESS_STREAM;
  }

  /** Returns the request with an idempotency key, if it takes one and has none. */
  Message withKey(Message request) {
    if (this != WRITE && this != REMOVAL) {
      return request;
    }
    FieldDescriptor field = optionsField(request);
    WriteOptions options = (WriteOptions) request.getField(field);
    if (!options.getIdempotencyKey().isEmpty()) {
      return request;
    }
    String key = UUID.randomUUID().toString();
    return request.toBuilder().setField(field, options.toBuilder().setIdempotencyKey(key).build()).build();
  }

  private static FieldDescriptor optionsField(Message request) {
    FieldDescriptor field = request.getDescriptorForType().findFieldByName("options");
    return field != null && request.getField(field) instanceof WriteOptions ? field : null;
  }

  /** A touch narrows access if it has a caveat or an expiration. */
  private static boolean narrowsAccess(Message request) {
    return request instanceof WriteRelationshipsRequest write && write.getUpdatesList().stream().anyMatch(update ->
        update.getOperation() == RelationshipUpdate.Operation.OPERATION_DELETE
            || update.getOperation() == RelationshipUpdate.Operation.OPERATION_TOUCH
            && update.getRelationship().endsWith("]"));
  }
}
