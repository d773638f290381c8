package dev.portcullis;

import dev.portcullis.v1.ChangeKind;
import dev.portcullis.v1.WatchRequest;
import java.time.Duration;

/** Selects the changes for {@link Portcullis#watch}. */
public final class Watch {
  final WatchRequest request;

  private Watch(WatchRequest.Builder request) {
    this.request = request.build();
  }

  /** Selects all changes from now on. */
  public static Watch fromNow() {
    return new Watch(WatchRequest.newBuilder());
  }

  /** Selects all changes after the token of a watch message, a write or a list. */
  public static Watch after(String token) {
    return new Watch(WatchRequest.newBuilder().setSince(Require.text("token", token)));
  }

  /** Limits the watch to this kind of record, and any others that are added. */
  public Watch withKind(ChangeKind kind) {
    return new Watch(request.toBuilder().addKinds(kind));
  }

  /** Limits relationships and grants to resources and scopes of this type, and any others that are added. */
  public Watch withObjectType(String type) {
    return new Watch(request.toBuilder().addObjectTypes(Require.text("object type", type)));
  }

  /** Limits relationships to those that match this filter, or any other that is added. */
  public Watch withRelationships(Filter filter) {
    return new Watch(request.toBuilder().addRelationships(filter.message));
  }

  /** Sets the interval of checkpoints, from 100 ms to one minute. The default is 1 s. */
  public Watch withCheckpointEvery(Duration interval) {
    return new Watch(request.toBuilder().setCheckpointEvery(Encoding.duration(interval)));
  }
}
