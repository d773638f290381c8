package dev.portcullis;

import dev.portcullis.v1.Change;
import dev.portcullis.v1.WatchGrpc;
import dev.portcullis.v1.WatchPart;
import dev.portcullis.v1.WatchRequest;
import dev.portcullis.v1.WatchResponse;
import io.grpc.Channel;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** Reads whole commits, and resumes after the last one if the node fails or goes silent. */
final class WatchReader implements AutoCloseable {
  private static final Duration CHECKPOINT_EVERY_DEFAULT = Duration.ofSeconds(1);
  /** A node may be silent this long beyond the checkpoint interval. */
  private static final Duration SILENCE_MAX = Duration.ofSeconds(5);

  private final Channel channel;
  private final long silenceMaxNanos;
  private WatchRequest request;
  private volatile Responses<WatchPart> parts;
  private volatile boolean isClosed;
  private boolean hasReceived;

  WatchReader(Channel channel, WatchRequest request) {
    this.channel = channel;
    this.request = request;
    Duration interval = request.hasCheckpointEvery()
        ? Duration.ofSeconds(request.getCheckpointEvery().getSeconds(), request.getCheckpointEvery().getNanos())
        : CHECKPOINT_EVERY_DEFAULT;
    silenceMaxNanos = interval.plus(SILENCE_MAX).toNanos();
  }

  /** Returns null once the reader is closed, which another thread may do. */
  WatchResponse next() {
    while (!isClosed) {
      if (parts == null) {
        parts = new Responses<>(channel, WatchGrpc.getWatchInPartsMethod(), request);
        hasReceived = false;
        continue;
      }
      try {
        WatchResponse commit = readCommit();
        request = request.toBuilder().setSince(commit.getPosition().getToken()).build();
        return commit;
      } catch (PortcullisException e) {
        parts.close();
        // Before a stream's first message, the channel has already retried for as long as it may.
        if (!isClosed && (!hasReceived || e.code() == Status.Code.CANCELLED || !Errors.isResumable(e))) {
          throw e;
        }
        parts = null;
      }
    }
    close();
    return null;
  }

  @Override
  public void close() {
    isClosed = true;
    Responses<WatchPart> current = parts;
    if (current != null) {
      current.close();
    }
  }

  private WatchResponse readCommit() {
    List<Change> changes = new ArrayList<>();
    while (true) {
      WatchPart part = hasReceived ? parts.next(silenceMaxNanos) : parts.next();
      if (part == null) {
        throw Errors.of(Status.UNAVAILABLE, "", "the node ended the watch without an error status");
      }
      if (part.getResponse().getPosition().getToken().isEmpty()) {
        // Resuming without a token would skip changes.
        throw Errors.of(Status.DATA_LOSS, "", "a message of the watch has no token");
      }
      hasReceived = true;
      changes.addAll(part.getResponse().getChangesList());
      if (!part.getMore()) {
        return part.getResponse().toBuilder().clearChanges().addAllChanges(changes).build();
      }
    }
  }
}
