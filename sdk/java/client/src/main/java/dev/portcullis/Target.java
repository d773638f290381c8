package dev.portcullis;

import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.portcullis.v1.Options;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Where a request is sent.
 *
 * <p>A node of 0.6.0 or earlier ignores the fields that it does not know, although they may narrow or guard a call. A
 * request that sets a field with the option {@code since} therefore goes to a path that only later nodes serve.
 */
record Target<Q, R>(MethodDescriptor<Q, R> method, Optional<String> recentField) {
  private static final String STRICT_SUFFIX = ".strict";
  /** The fields of each type of message that have the option, or can contain one that has it. Most types have none. */
  private static final Map<Descriptor, List<FieldDescriptor>> CANDIDATES = new ConcurrentHashMap<>();

  static <Q, R> Target<Q, R> of(MethodDescriptor<Q, R> method, Message request) {
    Optional<String> field = findRecent(request);
    if (field.isEmpty()) {
      return new Target<>(method, field);
    }
    String path = method.getFullMethodName() + STRICT_SUFFIX;
    return new Target<>(method.toBuilder().setFullMethodName(path).build(), field);
  }

  /** Returns the error of an attempt. */
  PortcullisException explain(PortcullisException error) {
    if (recentField.isEmpty() || error.code() != Status.Code.UNIMPLEMENTED) {
      return error;
    }
    return Errors.of(Status.FAILED_PRECONDITION, Errors.NODE_TOO_OLD,
        "the node is too old to know the field `" + recentField.get() + "`: upgrade all nodes first");
  }

  private static Optional<String> findRecent(Message message) {
    for (FieldDescriptor field : CANDIDATES.computeIfAbsent(message.getDescriptorForType(), Target::candidates)) {
      for (Object value : valuesOf(message, field)) {
        Optional<String> found = isRecent(field) ? Optional.of(field.getFullName()) : findRecent((Message) value);
        if (found.isPresent()) {
          return found;
        }
      }
    }
    return Optional.empty();
  }

  private static List<?> valuesOf(Message message, FieldDescriptor field) {
    if (field.isRepeated()) {
      return (List<?>) message.getField(field);
    }
    return message.hasField(field) ? List.of(message.getField(field)) : List.of();
  }

  private static List<FieldDescriptor> candidates(Descriptor type) {
    return type.getFields().stream().filter(field -> leadsToRecent(field, new HashSet<>())).toList();
  }

  private static boolean leadsToRecent(FieldDescriptor field, Set<Descriptor> seen) {
    return isRecent(field) || field.getJavaType() == FieldDescriptor.JavaType.MESSAGE
        && seen.add(field.getMessageType())
        && field.getMessageType().getFields().stream().anyMatch(inner -> leadsToRecent(inner, seen));
  }

  private static boolean isRecent(FieldDescriptor field) {
    return field.getOptions().hasExtension(Options.since);
  }
}
