package dev.portcullis.driver;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.ToNumberPolicy;
import com.google.gson.reflect.TypeToken;
import dev.portcullis.Check;
import dev.portcullis.ClientBuilder;
import dev.portcullis.Filter;
import dev.portcullis.NewGrant;
import dev.portcullis.Portcullis;
import dev.portcullis.ReadOption;
import dev.portcullis.Ref;
import dev.portcullis.Relationship;
import dev.portcullis.ResourceLookup;
import dev.portcullis.SubjectLookup;
import dev.portcullis.Update;
import dev.portcullis.WriteOption;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/** One line of input, with its fields as the client's types. */
final class Request {
  private final JsonObject fields;

  Request(JsonElement fields) {
    this.fields = fields.getAsJsonObject();
  }

  String text(String name) {
    return fields.get(name).getAsString();
  }

  int number(String name) {
    return fields.get(name).getAsInt();
  }

  Optional<String> optional(String name) {
    return Optional.ofNullable(fields.get(name)).map(JsonElement::getAsString);
  }

  Ref ref(String name) {
    return Ref.raw(text(name));
  }

  <T> List<T> list(String name, Function<JsonElement, T> convert) {
    return fields.has(name) ? fields.getAsJsonArray(name).asList().stream().map(convert).toList() : List.of();
  }

  ClientBuilder clientBuilder() {
    ClientBuilder builder = Portcullis.builder(list("endpoints", JsonElement::getAsString));
    optional("tenant").ifPresent(builder::tenant);
    duration("timeout_ms").ifPresent(builder::timeout);
    duration("max_decision_age_ms").ifPresent(builder::maxDecisionAge);
    optional("ca_file").map(Path::of).ifPresent(builder::caFile);
    optional("api_key").ifPresent(builder::apiKey);
    optional("token").ifPresent(token -> builder.token(() -> token));
    optional("key_file").ifPresent(key -> builder.clientCertificate(Path.of(text("certificate_file")), Path.of(key)));
    return builder;
  }

  Check check() {
    return Check.of(ref("subject"), text("permission"), ref("resource")).withContext(context());
  }

  ReadOption contextual() {
    return ReadOption.contextual(relationships("relationships"));
  }

  ResourceLookup resourceLookup() {
    ResourceLookup lookup = ResourceLookup.of(ref("subject"), text("permission"), text("resource_type"))
        .withContext(context()).withConditional();
    lookup = optional("strict").map(Boolean::valueOf).map(lookup::withStrict).orElse(lookup);
    return optional("within").map(Ref::raw).map(lookup::within).orElse(lookup);
  }

  SubjectLookup subjectLookup() {
    SubjectLookup lookup = SubjectLookup.of(ref("resource"), text("permission"), text("subject_type"))
        .withContext(context()).withConditional();
    return optional("strict").map(Boolean::valueOf).map(lookup::withStrict).orElse(lookup);
  }

  NewGrant grant() {
    NewGrant grant = NewGrant.of(ref("subject"), text("role"), ref("scope"));
    return duration("duration_ms").map(grant::withDuration).orElse(grant);
  }

  List<Update> updates() {
    List<Update> updates = new ArrayList<>();
    relationships("create").forEach(each -> updates.add(Update.create(each)));
    relationships("touch").forEach(each -> updates.add(Update.touch(each)));
    relationships("delete").forEach(each -> updates.add(Update.delete(each)));
    return updates;
  }

  WriteOption[] writeOptions() {
    return optional("idempotency_key").stream().map(WriteOption::idempotencyKey).toArray(WriteOption[]::new);
  }

  Filter filter() {
    Request given = new Request(fields.get("filter"));
    Filter filter = given.optional("resource_id")
        .map(id -> Filter.byResource(Ref.raw(given.text("resource_type") + ":" + id)))
        .or(() -> given.optional("resource_type").map(Filter::byResourceType))
        .or(() -> given.optional("relation").map(Filter::byRelation))
        .orElseGet(() -> Filter.bySubject(given.ref("subject")));
    filter = given.optional("relation").map(filter::andRelation).orElse(filter);
    return given.optional("subject").map(Ref::raw).map(filter::andSubject).orElse(filter);
  }

  private List<Relationship> relationships(String name) {
    return list(name, each -> Relationship.raw(each.getAsString()));
  }

  private Optional<Duration> duration(String name) {
    return optional(name).map(Long::valueOf).map(Duration::ofMillis);
  }

  private Map<String, ?> context() {
    Gson gson = new GsonBuilder().setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE).create();
    return fields.has("context") ? gson.fromJson(fields.get("context"), new TypeToken<Map<String, ?>>() {}) : Map.of();
  }
}
