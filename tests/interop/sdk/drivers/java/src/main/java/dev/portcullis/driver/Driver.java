package dev.portcullis.driver;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import dev.portcullis.CheckResult;
import dev.portcullis.Portcullis;
import dev.portcullis.PortcullisException;
import dev.portcullis.Ref;
import dev.portcullis.Relationship;
import dev.portcullis.Watch;
import dev.portcullis.v1.Change;
import dev.portcullis.v1.CreateWebhookRequest;
import dev.portcullis.v1.ReadSchemaRequest;
import dev.portcullis.v1.RotateWebhookSecretRequest;
import dev.portcullis.v1.SchemasGrpc;
import dev.portcullis.v1.WatchResponse;
import dev.portcullis.v1.WebhooksGrpc;
import io.grpc.StatusRuntimeException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** Translates the protocol in {@code tests/interop/sdk/README.md} into calls of the Java client. */
public final class Driver {
  private static final long LOAD_PAUSE_MS = 10;

  private Portcullis client;

  private Driver() {}

  /** Answers each line of standard input. */
  public static void main(String[] arguments) throws IOException, InterruptedException {
    Driver driver = new Driver();
    Gson gson = new Gson();
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      JsonObject response = new JsonObject();
      try {
        response.add("ok", gson.toJsonTree(driver.execute(new Request(JsonParser.parseString(line)))));
      } catch (PortcullisException e) {
        String kind = e.isTooOld() ? "too_old" : e.kind().name().toLowerCase(Locale.ROOT);
        response.add("error", gson.toJsonTree(Map.of("kind", kind, "reason", e.reason(), "message", e.getMessage())));
      } catch (IllegalArgumentException e) {
        response.add("error", gson.toJsonTree(Map.of("kind", "usage", "reason", "", "message", e.toString())));
      }
      output.println(response);
    }
  }

  private Object execute(Request r) throws InterruptedException {
    return switch (r.text("op")) {
      case "object" -> Ref.object(r.text("type"), r.text("id")).toString();
      case "parse_object" -> Map.of("type", r.ref("object").type(), "id", r.ref("object").id());
      case "check" -> decision(client.check(r.check(), r.contextual()));
      case "is_allowed" -> isAllowed(r);
      case "check_batch" -> client.checkBatch(r.list("items", item -> new Request(item).check()), r.contextual())
          .stream().map(Driver::decision).toList();
      case "lookup_resources" -> client.lookupResources(r.resourceLookup(), r.contextual())
          .map(found -> Map.of("resource", found.ref().toString(), "missing", found.missing())).toList();
      case "lookup_subjects" -> client.lookupSubjects(r.subjectLookup(), r.contextual())
          .map(found -> Map.of("subject", found.ref().toString(), "missing", found.missing(),
              "excluded", found.excluded().stream().map(each -> each.ref().toString()).toList())).toList();
      case "grant" -> client.grant(r.grant(), r.writeOptions()).getId();
      case "write" -> {
        var written = client.write(r.updates(), r.writeOptions());
        yield Map.of("token", written.getPosition().getToken(),
            "created", written.getCreated(), "deleted", written.getDeleted());
      }
      case "read" -> client.readRelationships(r.filter()).map(Relationship::toString).toList();
      case "delete" -> Map.of("deleted", client.deleteRelationships(r.filter()).getDeleted());
      case "replace_subjects" -> {
        List<Ref> subjects = r.list("subjects", each -> Ref.raw(each.getAsString()));
        var replaced = client.replaceSubjects(r.ref("resource"), r.text("relation"), subjects);
        yield Map.of("created", replaced.getCreated(), "deleted", replaced.getDeleted());
      }
      case "delete_object" -> {
        var deleted = client.deleteObject(r.ref("object"));
        yield Map.of("deleted", deleted.getDeleted(), "revoked", deleted.getRevoked());
      }
      case "read_schema" -> viaStub(() ->
          SchemasGrpc.newBlockingStub(client.channel()).readSchema(ReadSchemaRequest.getDefaultInstance()).getSchema());
      case "watch" -> watch(r);
      case "load" -> load(r);
      default -> {
        perform(r);
        yield null;
      }
    };
  }

  private void perform(Request r) {
    switch (r.text("op")) {
      case "connect" -> {
        if (client != null) {
          client.close();
        }
        client = r.clientBuilder().build();
      }
      case "revoke" -> client.revoke(r.text("id"));
      case "write_schema" -> client.writeSchema(r.text("schema"));
      case "create_role" -> client.createRole(r.text("id"), r.list("permissions", JsonElement::getAsString));
      case "create_webhook" -> viaStub(() -> WebhooksGrpc.newBlockingStub(client.channel())
          .createWebhook(CreateWebhookRequest.newBuilder().setId(r.text("id")).setUrl(r.text("url")).build()));
      case "rotate_webhook_secret" -> {
        var request = RotateWebhookSecretRequest.newBuilder().setId(r.text("id"));
        r.optional("idempotency_key").ifPresent(key -> request.getOptionsBuilder().setIdempotencyKey(key));
        viaStub(() -> WebhooksGrpc.newBlockingStub(client.channel()).rotateWebhookSecret(request.build()));
      }
      default -> throw new IllegalStateException("unknown operation `" + r.text("op") + "`");
    }
  }

  private boolean isAllowed(Request r) {
    return client.isAllowed(r.ref("subject"), r.text("permission"), r.ref("resource"), r.contextual());
  }

  private Object watch(Request r) {
    try (Stream<WatchResponse> messages = client.watch(Watch.after(r.text("since")))) {
      return messages.filter(message -> !message.getIsCheckpoint()).limit(r.number("commits"))
          .map(commit -> Map.of("token", commit.getPosition().getToken(),
              "changes", commit.getChangesList().stream().map(Driver::change).toList()))
          .toList();
    }
  }

  private Object load(Request r) throws InterruptedException {
    AtomicInteger allowed = new AtomicInteger();
    AtomicInteger denied = new AtomicInteger();
    List<String> errors = new CopyOnWriteArrayList<>();
    ScheduledExecutorService workers = Executors.newScheduledThreadPool(r.number("workers"));
    for (int i = 0; i < r.number("workers"); i++) {
      workers.scheduleWithFixedDelay(() -> {
        try {
          (isAllowed(r) ? allowed : denied).incrementAndGet();
        } catch (RuntimeException e) {
          errors.add(e.toString());
        }
      }, 0, LOAD_PAUSE_MS, TimeUnit.MILLISECONDS);
    }
    Thread.sleep(r.number("duration_ms"));
    workers.close();
    return Map.of("allowed", allowed.get(), "denied", denied.get(), "errors", errors);
  }

  private static <T> T viaStub(Supplier<T> call) {
    try {
      return call.get();
    } catch (StatusRuntimeException e) {
      throw PortcullisException.from(e);
    }
  }

  private static Object decision(CheckResult result) {
    String decision = result.isAllowed() ? "allow" : result.isConditional() ? "conditional" : "deny";
    return Map.of("decision", result.error().isPresent() ? "error" : decision, "missing", result.missing(),
        "reason", result.error().map(PortcullisException::reason).orElse(""));
  }

  private static String change(Change change) {
    return switch (change.getChangeCase()) {
      case RELATIONSHIP_TOUCHED -> "touch " + change.getRelationshipTouched();
      case RELATIONSHIP_DELETED -> "delete " + change.getRelationshipDeleted();
      case GRANT -> "grant " + change.getGrant().getId();
      default -> "other";
    };
  }
}
