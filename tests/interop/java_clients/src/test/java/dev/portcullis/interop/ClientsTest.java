package dev.portcullis.interop;

import static com.authzed.api.v1.CheckPermissionResponse.Permissionship.PERMISSIONSHIP_HAS_PERMISSION;
import static com.authzed.api.v1.CheckPermissionResponse.Permissionship.PERMISSIONSHIP_NO_PERMISSION;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.authzed.api.v1.CheckPermissionRequest;
import com.authzed.api.v1.LookupResourcesRequest;
import com.authzed.api.v1.ObjectReference;
import com.authzed.api.v1.PermissionsServiceGrpc;
import com.authzed.api.v1.Relationship;
import com.authzed.api.v1.RelationshipUpdate;
import com.authzed.api.v1.RelationshipUpdate.Operation;
import com.authzed.api.v1.SchemaServiceGrpc;
import com.authzed.api.v1.SubjectReference;
import com.authzed.api.v1.WriteRelationshipsRequest;
import com.authzed.api.v1.WriteSchemaRequest;
import com.authzed.grpcutil.BearerToken;
import dev.openfga.sdk.api.client.OpenFgaClient;
import dev.openfga.sdk.api.client.model.ClientCheckRequest;
import dev.openfga.sdk.api.client.model.ClientListObjectsRequest;
import dev.openfga.sdk.api.client.model.ClientTupleKey;
import dev.openfga.sdk.api.configuration.ClientConfiguration;
import dev.openfga.sdk.api.configuration.TelemetryConfiguration;
import dev.openfga.sdk.api.model.CreateStoreRequest;
import dev.openfga.sdk.api.model.WriteAuthorizationModelRequest;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/** Writes, checks, lists and revokes through SpiceDB's and OpenFGA's own Java clients. */
@Timeout(120)
class ClientsTest {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final String SCHEMA =
      """
      definition user {}
      definition document {
        relation viewer: user
        permission view = viewer
      }
      """;
  private static final String MODEL =
      """
      {"schema_version": "1.1", "type_definitions": [
        {"type": "user"},
        {"type": "document", "relations": {"viewer": {"this": {}}},
         "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]}
      """;

  private static Process dev;
  private static JsonNode node;

  @BeforeAll
  @Timeout(120)
  static void start(@TempDir Path folder) throws Exception {
    Path ready = folder.resolve("ready.json");
    Path log = folder.resolve("log");
    String binary = System.getenv().getOrDefault("PORTCULLIS_BIN", "portcullis");
    var command = new ProcessBuilder(
        binary, "dev", "--nodes=1", "--base-port=0", "--authzed-key=key", "--ready-file=" + ready);
    command.environment().keySet().removeIf(name -> name.startsWith("PORTCULLIS_"));
    dev = command.redirectErrorStream(true).redirectOutput(log.toFile()).start();
    while (!Files.exists(ready)) {
      assertTrue(dev.isAlive(), Files.readString(log));
      Thread.sleep(20);
    }
    node = JSON.readTree(ready.toFile()).at("/nodes/0");
  }

  @AfterAll
  static void stop() throws InterruptedException {
    dev.destroy();
    dev.waitFor();
  }

  @Test
  void spiceDb() {
    var channel = Grpc.newChannelBuilder(node.get("client").asString(), InsecureChannelCredentials.create()).build();
    try {
      var key = new BearerToken("key");
      var schemas = SchemaServiceGrpc.newBlockingStub(channel).withCallCredentials(key);
      schemas.writeSchema(WriteSchemaRequest.newBuilder().setSchema(SCHEMA).build());
      var permissions = PermissionsServiceGrpc.newBlockingStub(channel).withCallCredentials(key);
      var plan = ObjectReference.newBuilder().setObjectType("document").setObjectId("plan");
      var ann = SubjectReference.newBuilder()
          .setObject(ObjectReference.newBuilder().setObjectType("user").setObjectId("ann"));
      var viewer = Relationship.newBuilder().setResource(plan).setRelation("viewer").setSubject(ann).build();
      var check = CheckPermissionRequest.newBuilder().setResource(plan).setPermission("view").setSubject(ann).build();

      permissions.writeRelationships(write(Operation.OPERATION_TOUCH, viewer));
      assertEquals(PERMISSIONSHIP_HAS_PERMISSION, permissions.checkPermission(check).getPermissionship());
      var found = permissions.lookupResources(LookupResourcesRequest.newBuilder()
          .setResourceObjectType("document").setPermission("view").setSubject(ann).build());
      assertEquals("plan", found.next().getResourceObjectId());
      assertFalse(found.hasNext());

      permissions.writeRelationships(write(Operation.OPERATION_DELETE, viewer));
      assertEquals(PERMISSIONSHIP_NO_PERMISSION, permissions.checkPermission(check).getPermissionship());
    } finally {
      channel.shutdownNow();
    }
  }

  @Test
  void openFga() throws Exception {
    var fga = new OpenFgaClient(new ClientConfiguration()
        .apiUrl("http://" + node.get("http").asString())
        .telemetryConfiguration(new TelemetryConfiguration(Map.of())));
    fga.setStoreId(fga.createStore(new CreateStoreRequest().name("java")).get().getId());
    fga.writeAuthorizationModel(JSON.readValue(MODEL, WriteAuthorizationModelRequest.class)).get();
    var viewer = new ClientTupleKey().user("user:ann").relation("viewer")._object("document:plan");
    var check = new ClientCheckRequest().user("user:ann").relation("viewer")._object("document:plan");

    fga.writeTuples(List.of(viewer)).get();
    assertTrue(fga.check(check).get().getAllowed());
    var lookup = new ClientListObjectsRequest().user("user:ann").relation("viewer").type("document");
    assertEquals(List.of("document:plan"), fga.listObjects(lookup).get().getObjects());

    fga.deleteTuples(List.of(viewer)).get();
    assertFalse(fga.check(check).get().getAllowed());
  }

  private static WriteRelationshipsRequest write(Operation operation, Relationship relationship) {
    var update = RelationshipUpdate.newBuilder().setOperation(operation).setRelationship(relationship);
    return WriteRelationshipsRequest.newBuilder().addUpdates(update).build();
  }
}
