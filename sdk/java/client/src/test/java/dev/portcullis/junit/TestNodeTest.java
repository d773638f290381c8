package dev.portcullis.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.portcullis.Portcullis;
import dev.portcullis.PortcullisException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(PortcullisExtension.class)
@Timeout(120)
class TestNodeTest {
  private static final List<String> TENANTS = new CopyOnWriteArrayList<>();

  @RepeatedTest(2)
  void eachTestGetsItsOwnTenant(Portcullis client, TestTenant tenant) {
    assertEquals(tenant.id(), client.tenant());
    client.createRole("viewer", List.of("document#view"));
    TENANTS.add(tenant.id());
  }

  @AfterAll
  static void tenantsAreDeleted(Portcullis client) {
    for (String id : TENANTS) {
      assertEquals("TENANT_NOT_FOUND",
          assertThrows(PortcullisException.class, () -> client.forTenant(id).deleteRole("viewer")).reason());
    }
  }

  @Test
  void runningNodesAreUsedWithoutTheBinary() {
    TestNode running = TestNode.shared();
    Map<String, String> environment = new HashMap<>(Map.of("PORTCULLIS_BIN", "missing-binary"));
    assertThrows(IllegalStateException.class, () -> TestNode.of(environment));
    environment.put("PORTCULLIS_TEST_ENDPOINT", String.join(",", running.endpoints()));
    running.caFile().ifPresent(file -> environment.put("PORTCULLIS_CA_FILE", file.toString()));
    running.apiKey().ifPresent(key -> environment.put("PORTCULLIS_API_KEY", key));
    try (TestTenant tenant = TestNode.of(environment).newTenant()) {
      tenant.client().createRole("viewer", List.of("document#view"));
    }
  }
}
