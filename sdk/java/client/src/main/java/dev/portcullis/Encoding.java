package dev.portcullis;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import com.google.protobuf.Timestamp;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.Map;
import java.util.UUID;

/** Converts Java values to their forms in requests. */
final class Encoding {
  private Encoding() {}

  static String context(Map<String, ?> parameters) {
    return parameters.isEmpty() ? "" : json(parameters).toString();
  }

  static com.google.protobuf.Duration duration(Duration duration) {
    Require.positive("duration", duration);
    return com.google.protobuf.Duration.newBuilder()
        .setSeconds(duration.getSeconds()).setNanos(duration.getNano()).build();
  }

  static Timestamp timestamp(Instant time) {
    return Timestamp.newBuilder().setSeconds(time.getEpochSecond()).setNanos(time.getNano()).build();
  }

  /** Gson would serialize any object by reflection, and so send fields that nobody meant to. */
  private static JsonElement json(Object value) {
    return switch (value) {
      case null -> JsonNull.INSTANCE;
      case Boolean flag -> new JsonPrimitive(flag);
      case Number number when Double.isFinite(number.doubleValue()) -> new JsonPrimitive(number);
      case CharSequence _, Instant _, UUID _ -> new JsonPrimitive(value.toString());
      case Collection<?> items -> {
        JsonArray array = new JsonArray();
        items.forEach(item -> array.add(json(item)));
        yield array;
      }
      case Map<?, ?> entries -> {
        JsonObject object = new JsonObject();
        entries.forEach((key, item) -> object.add(key.toString(), json(item)));
        yield object;
      }
      default -> throw new IllegalArgumentException("a caveat context cannot hold this " + value.getClass().getName()
          + ": give a string, finite number, boolean, Instant, UUID, collection or map");
    };
  }
}
