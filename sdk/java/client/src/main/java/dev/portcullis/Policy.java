package dev.portcullis;

import com.google.protobuf.DescriptorProtos.MethodOptions;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.portcullis.v1.Options;
import dev.portcullis.v1.RelationshipUpdate;
import dev.portcullis.v1.WriteOptions;
import dev.portcullis.v1.WriteRelationshipsRequest;
import io.grpc.MethodDescriptor;
import io.grpc.protobuf.ProtoMethodDescriptorSupplier;
import java.util.UUID;

/** How a call is attempted. */
enum Policy {
  /** Is hedged, and the age of its response is limited. */
  DECISION,
  READ,
  /** Is repeated, under an idempotency key if it takes one. */
  WRITE,
  /** A write that gets more time once it has reached a node. */
  REMOVAL,
  /** Goes to another node only if it changed nothing. */
  UNREPEATABLE_WRITE,
  /** Goes to another node only before its first message. */
  STREAM,
  /** A stream without a deadline, on a connection of its own. */
  ENDLESS_STREAM;

  /** Treats a unary method that declares no class as a write that cannot be repeated. */
  static Policy of(MethodDescriptor<?, ?> method, Message request) {
    if (method.getType() != MethodDescriptor.MethodType.UNARY) {
      return isEndless(method) ? ENDLESS_STREAM : STREAM;
    }
    MethodOptions declared = optionsOf(method);
    return switch (declared.getExtension(Options.methodClass)) {
      case METHOD_CLASS_READ -> declared.getExtension(Options.isDecision) ? DECISION : READ;
      case METHOD_CLASS_REPEATABLE_WRITE -> narrowsAccess(request) ? REMOVAL : WRITE;
      case METHOD_CLASS_REMOVAL -> REMOVAL;
      case METHOD_CLASS_UNREPEATABLE_WRITE, METHOD_CLASS_UNSPECIFIED, UNRECOGNIZED -> UNREPEATABLE_WRITE;
    };
  }

  static boolean isEndless(MethodDescriptor<?, ?> method) {
    return optionsOf(method).getExtension(Options.isEndless);
  }

  boolean isWrite() {
    return this == WRITE || this == REMOVAL || this == UNREPEATABLE_WRITE;
  }

  boolean isStream() {
    return this == STREAM || this == ENDLESS_STREAM;
  }

  /** Returns the request with an idempotency key, if it takes one and has none. */
  Message withKey(Message request) {
    FieldDescriptor field = this == WRITE || this == REMOVAL ? optionsField(request) : null;
    if (field == null) {
      return request;
    }
    WriteOptions options = (WriteOptions) request.getField(field);
    if (!options.getIdempotencyKey().isEmpty()) {
      return request;
    }
    String key = UUID.randomUUID().toString();
    return request.toBuilder().setField(field, options.toBuilder().setIdempotencyKey(key).build()).build();
  }

  private static MethodOptions optionsOf(MethodDescriptor<?, ?> method) {
    return method.getSchemaDescriptor() instanceof ProtoMethodDescriptorSupplier schema
        ? schema.getMethodDescriptor().getOptions() : MethodOptions.getDefaultInstance();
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
