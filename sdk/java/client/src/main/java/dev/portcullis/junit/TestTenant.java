package dev.portcullis.junit;

import dev.portcullis.ClientBuilder;
import dev.portcullis.Portcullis;
import dev.portcullis.PortcullisException;
import dev.portcullis.v1.CreateTenantRequest;
import dev.portcullis.v1.DeleteTenantRequest;
import dev.portcullis.v1.TenantsGrpc;
import io.grpc.StatusRuntimeException;
import java.util.UUID;

/** A new, empty tenant on a {@link TestNode}. */
public final class TestTenant implements AutoCloseable {
  private final String id = "test-" + UUID.randomUUID();
  private final ClientBuilder builder;
  private final Portcullis client;

  TestTenant(ClientBuilder builder) {
    this.builder = builder;
    client = builder.tenant(id).build();
    try {
      TenantsGrpc.newBlockingStub(client.channel()).createTenant(CreateTenantRequest.newBuilder().setId(id).build());
    } catch (StatusRuntimeException e) {
      client.close();
      throw PortcullisException.from(e);
    }
  }

  /** Returns the tenant's ID. */
  public String id() {
    return id;
  }

  /** Returns a client for this tenant, which is closed with it. */
  public Portcullis client() {
    return client;
  }

  /** Deletes the tenant, even if the test has closed its client. */
  @Override
  public void close() {
    client.close();
    try (Portcullis own = builder.build()) {
      TenantsGrpc.newBlockingStub(own.channel()).deleteTenant(DeleteTenantRequest.newBuilder().setId(id).build());
    } catch (StatusRuntimeException e) {
      PortcullisException error = PortcullisException.from(e);
      if (error.kind() != PortcullisException.Kind.NOT_FOUND) {
        throw error;
      }
    }
  }
}
