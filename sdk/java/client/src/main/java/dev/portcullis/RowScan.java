package dev.portcullis;

import dev.portcullis.v1.ListResourcesRequest;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/**
 * Fills one page of the application's rows.
 *
 * <p>Checking rows in order is fast for a subject who sees many of them, and sorting the result of a lookup is fast for
 * one who sees few. The two take turns until either has the page. The lookup only narrows the query: a row is listed
 * because a check allows it. The Go client's {@code lists.go} takes the same steps.
 */
final class RowScan<R> {
  private static final int BATCH_ROWS_MIN = 64;
  private static final int BATCH_ROWS_MAX = 2_000;
  /** About this many results of a lookup cost as much as fetching and checking one row. */
  private static final int IDS_PER_ROW = 32;
  /** While one row in this many is allowed, the page fills sooner than a lookup would end. */
  private static final int ROWS_PER_ALLOW_MAX = 32;
  /** For these reasons, one row can fail a whole lookup. */
  private static final Set<String> ROW_REASONS =
      Set.of("CAVEAT_EVALUATION_FAILED", "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED");

  private final Portcullis client;
  private final RowPageRequest<R> request;
  private final QuotaWait quota;
  private final List<String> ids = new ArrayList<>();
  private Lookup lookup = Lookup.INCOMPLETE;
  private String pageToken;

  private enum Lookup { INCOMPLETE, COMPLETE, FAILED }

  RowScan(Portcullis client, RowPageRequest<R> request) {
    this.client = client;
    this.request = request;
    quota = new QuotaWait(request.maxWait);
  }

  RowPage<R> run() {
    List<R> earlier = List.of();
    R after = request.after;
    int limit = Math.clamp(2 * (request.size + 1), BATCH_ROWS_MIN, BATCH_ROWS_MAX);
    long scanned = 0;
    while (true) {
      List<R> fetched = fetch(after, limit);
      // The decisions of earlier rounds would otherwise age while a slow query runs.
      RowPage<R> page = check(Stream.concat(earlier.stream(), fetched.stream()).toList());
      if (page.hasMore() || fetched.size() < limit) {
        return page;
      }
      scanned += limit;
      if (scanned >= request.scanLimit) {
        throw Errors.listLimit(
            "the page is not full after " + scanned + " rows: make fetch apply after and ids, or raise scanLimit");
      }
      after = fetched.get(limit - 1);
      boolean isSparse = (page.rows().size() - earlier.size()) * ROWS_PER_ALLOW_MAX < limit;
      boolean isNarrowed = lookup == Lookup.INCOMPLETE && isSparse && lookUp(IDS_PER_ROW * limit);
      limit = isNarrowed ? request.size + 1 : Math.min(2 * limit, BATCH_ROWS_MAX);
      earlier = page.rows();
    }
  }

  /** A row whose ID looks like the pseudonym of an erased object is another object. */
  static Stream<String> idsOf(Stream<Found> results) {
    return results.map(Found::ref).filter(ref -> !ref.isPseudonym()).map(Ref::id);
  }

  private List<R> fetch(R after, int limit) {
    if (lookup == Lookup.COMPLETE && ids.isEmpty()) {
      return List.of();
    }
    List<String> wanted = lookup == Lookup.COMPLETE ? List.copyOf(ids) : null;
    List<R> rows = request.fetch.apply(new RowQuery<>(after, limit, wanted));
    Require.that(rows.size() <= limit, "fetch returned " + rows.size() + " rows: return at most the limit, " + limit);
    return rows;
  }

  private RowPage<R> check(List<R> rows) {
    if (rows.isEmpty()) {
      return new RowPage<>(rows, false);
    }
    ListResourcesRequest asked = request.lookup.request;
    List<Check> checks = rows.stream()
        .map(row -> Ref.object(asked.getResourceType(), request.idOf.apply(row)))
        .map(ref -> Check.of(Ref.raw(asked.getSubject()), asked.getPermission(), ref).withContext(request.context))
        .toList();
    List<CheckResult> results =
        quota.call(() -> client.checkBatch(checks, request.relationships, ReadOption.asFilter()));
    List<R> allowed = new ArrayList<>();
    for (int i = 0; i < rows.size(); i++) {
      CheckResult result = results.get(i);
      if (result.error().isPresent()) {
        if (request.onError == null) {
          throw result.error().get();
        }
        request.onError.accept(rows.get(i), result.error().get());
      } else if (result.isAllowed()) {
        if (allowed.size() == request.size) {
          return new RowPage<>(allowed, true);
        }
        allowed.add(rows.get(i));
      }
    }
    return new RowPage<>(allowed, false);
  }

  /** Reads more IDs, and returns whether it has all. */
  private boolean lookUp(int count) {
    PageRequest next = pageToken == null ? PageRequest.ofSize(count) : PageRequest.ofSize(count).after(pageToken);
    try {
      Page page = quota.call(() -> client.lookupResourcesPage(request.lookup, next, request.relationships));
      idsOf(page.items().stream()).forEach(ids::add);
      pageToken = page.nextToken().orElse(null);
      lookup = pageToken == null ? Lookup.COMPLETE : Lookup.INCOMPLETE;
    } catch (PortcullisException e) {
      if (request.onError == null || !ROW_REASONS.contains(e.reason())) {
        throw e;
      }
      // Checks fill the rest of the page, and their errors reach the handler.
      lookup = Lookup.FAILED;
    }
    return lookup == Lookup.COMPLETE;
  }
}
