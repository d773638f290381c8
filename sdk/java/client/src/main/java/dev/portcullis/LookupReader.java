package dev.portcullis;

import dev.portcullis.v1.Consistency;
import dev.portcullis.v1.LookupResourcesResponse;
import dev.portcullis.v1.LookupSubjectsResponse;
import dev.portcullis.v1.LookupsGrpc;
import io.grpc.Channel;
import io.grpc.Status;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.stream.Stream;

/** Reads a lookup, and opens it again from the last page token after a transient error. */
final class LookupReader<M> implements AutoCloseable {
  /** A lookup is resumed this often without receiving a message. */
  private static final int RESUMPTIONS_MAX = 8;
  /** Begins the page token of a lookup at an exact revision. */
  private static final String HISTORICAL_TOKEN = "02";

  private final Function<Cursor, Responses<M>> open;
  private final Function<M, Page> unpack;
  private final boolean includesConditional;
  private Cursor at;
  private Responses<M> responses;
  private boolean hasReceived;
  private boolean isComplete;

  /** The fields of a request that change when it is sent again. A size of 0 is no limit. */
  private record Cursor(int size, String token, Consistency consistency, boolean isStrict) {}

  private LookupReader(Cursor at, boolean includesConditional, Function<Cursor, Responses<M>> open,
      Function<M, Page> unpack) {
    this.at = at;
    this.includesConditional = includesConditional;
    this.open = open;
    this.unpack = unpack;
  }

  static LookupReader<?> of(Channel channel, ResourceLookup lookup, PageRequest page, ReadOption... options) {
    ReadOption.Settings read = ReadOption.combine(options);
    return new LookupReader<LookupResourcesResponse>(
        new Cursor(page.size, page.token, read.consistency, lookup.request.getStrict()),
        lookup.includesConditional,
        at -> new Responses<>(channel, LookupsGrpc.getListResourcesMethod(), lookup.request.toBuilder()
            .addAllRelationships(read.relationships).setPageSize(at.size).setPageToken(at.token)
            .setConsistency(at.consistency).setStrict(at.isStrict).build()),
        part -> new Page(part.getResourcesList().stream().map(Found::new).toList(), part.getNextPageToken()));
  }

  static LookupReader<?> of(Channel channel, SubjectLookup lookup, PageRequest page, ReadOption... options) {
    ReadOption.Settings read = ReadOption.combine(options);
    return new LookupReader<LookupSubjectsResponse>(
        new Cursor(page.size, page.token, read.consistency, lookup.request.getStrict()),
        lookup.includesConditional,
        at -> new Responses<>(channel, LookupsGrpc.getListSubjectsMethod(), lookup.request.toBuilder()
            .addAllRelationships(read.relationships).setPageSize(at.size).setPageToken(at.token)
            .setConsistency(at.consistency).setStrict(at.isStrict).build()),
        part -> new Page(part.getSubjectsList().stream().map(Found::new).toList(), part.getNextPageToken()));
  }

  Stream<Found> stream() {
    return Responses.stream(this::next).flatMap(List::stream).onClose(this::close);
  }

  Page page() {
    try (Stream<Found> items = stream()) {
      return new Page(items.toList(), at.token);
    }
  }

  @Override
  public void close() {
    if (responses != null) {
      responses.close();
    }
  }

  private List<Found> next() {
    if (isComplete) {
      return null;
    }
    M message = receive();
    if (message == null) {
      // The remaining results have been revoked since the last page.
      isComplete = true;
      at = new Cursor(0, "", at.consistency, at.isStrict);
      return null;
    }
    Page part = unpack.apply(message);
    String token = part.nextToken().orElse("");
    isComplete = token.isEmpty() || at.size > 0 && part.items().size() >= at.size;
    boolean isExact = at.consistency.hasAtExact() || at.consistency.hasAtExactTime();
    Consistency consistency =
        isExact && token.startsWith(HISTORICAL_TOKEN) ? Consistency.getDefaultInstance() : at.consistency;
    at = new Cursor(Math.max(at.size - part.items().size(), 0), token, consistency, at.isStrict);
    if (isComplete) {
      awaitStatus();
    }
    return part.items().stream().filter(found -> includesConditional || found.missing().isEmpty()).toList();
  }

  private M receive() {
    for (int resumptions = 0; ; resumptions++) {
      if (responses == null) {
        responses = open.apply(at);
        hasReceived = false;
      }
      try {
        M message = responses.next();
        hasReceived = true;
        return message;
      } catch (PortcullisException e) {
        responses = null;
        if (at.isStrict && "missing".equals(e.metadata().get("schema"))) {
          at = new Cursor(at.size, at.token, at.consistency, false);
        } else if (!resumes(e, resumptions)) {
          throw e;
        }
      }
    }
  }

  /** Before a stream's first message, the channel has already retried for as long as it may. */
  private boolean resumes(PortcullisException error, int resumptions) {
    return (hasReceived || error.reason().equals("ANSWER_CHANGING")) && resumptions < RESUMPTIONS_MAX
        && error.code() != Status.Code.CANCELLED && Errors.isResumable(error);
  }

  /** Reading the status spares the node a cancellation, and a trace a failed span. */
  private void awaitStatus() {
    try {
      responses.next(TimeUnit.SECONDS.toNanos(1));
    } catch (PortcullisException expected) {
      // The results are complete whatever the status is.
    }
  }
}
