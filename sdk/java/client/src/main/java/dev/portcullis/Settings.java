package dev.portcullis;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import dev.portcullis.v1.AuditGrpc;
import io.grpc.CallOptions;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.time.Duration;
import java.util.function.Supplier;

/** What a client adds to each call. The token and the subject may be null, and an empty tenant is the default one. */
record Settings(String tenant, Ref actingFor, Supplier<String> token, boolean isSecure, Limits limits) {
  private static final Metadata.Key<String> AUTHORIZATION = header("authorization");
  private static final Metadata.Key<String> ACTING_FOR = header("portcullis-as");
  /** A node accepts 16 KiB, of which gRPC's own headers take at least 400 bytes. */
  private static final int HEADERS_BYTES_MAX = (16 << 10) - 400;
  /** HTTP/2 counts this for each header, besides its name and value. */
  private static final int HEADER_OVERHEAD_BYTES = 32;

  record Limits(Duration timeout, Duration removalTimeout, Duration maxDecisionAge) {}

  static Metadata.Key<String> header(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  /** Adds the client's credential, unless the caller gave one. */
  void authenticate(Metadata headers, CallOptions options) {
    if (actingFor != null) {
      headers.discardAll(ACTING_FOR);
      headers.put(ACTING_FOR, actingFor.toString());
    }
    // gRPC appends a stub's call credentials later, and a node reads only the first credential.
    boolean hasOwn = headers.containsKey(AUTHORIZATION) || options.getCredentials() != null;
    if (hasOwn && !isSecure) {
      throw Errors.of(Status.INVALID_ARGUMENT, "", "a call's own credential is sent over TLS only: set caFile");
    }
    if (!hasOwn && token != null) {
      try {
        headers.put(AUTHORIZATION, "Bearer " + Require.headerValue("token", token.get()));
      } catch (RuntimeException e) {
        throw Errors.of(Status.UNAUTHENTICATED.withCause(e), "", "cannot get a token: " + e.getMessage());
      }
    }
    // A node or a proxy might close the connection, with its other calls.
    if (textBytes(headers) > HEADERS_BYTES_MAX) {
      throw Errors.headersTooLarge();
    }
  }

  /** Returns the request with the client's tenant, if it names none. In the audit log, a tenant would be a filter. */
  Message withTenant(MethodDescriptor<?, ?> method, Message request) {
    FieldDescriptor field = request.getDescriptorForType().findFieldByName("tenant");
    boolean lacksTenant = field != null && "".equals(request.getField(field));
    if (!lacksTenant || AuditGrpc.SERVICE_NAME.equals(method.getServiceName())) {
      return request;
    }
    return request.toBuilder().setField(field, tenant).build();
  }

  private static long textBytes(Metadata headers) {
    long bytes = 0;
    for (String name : headers.keys()) {
      if (!name.endsWith(Metadata.BINARY_HEADER_SUFFIX)) {
        for (String value : headers.getAll(header(name))) {
          bytes += name.length() + value.length() + HEADER_OVERHEAD_BYTES;
        }
      }
    }
    return bytes;
  }
}
