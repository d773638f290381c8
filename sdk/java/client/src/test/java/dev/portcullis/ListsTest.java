package dev.portcullis;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.rpc.ErrorInfo;
import dev.portcullis.junit.PortcullisExtension;
import io.grpc.Status;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(PortcullisExtension.class)
@Timeout(120)
class ListsTest {
  static final String SCHEMA =
      """
      caveat is_level(level int) { level >= 3 }
      definition user {}
      definition document {
        relation viewer: user | user with is_level
        permission view = viewer
      }
      """;
  private static final Ref ALICE = Ref.object("user", "alice");
  private static final ResourceLookup LOOKUP = ResourceLookup.of(ALICE, "view", "document");
  private static final int ROWS = 5_000;

  private final List<RowQuery<Integer>> queries = new ArrayList<>();

  @Test
  void sparsePagesAreNarrowedByLookups(Portcullis client) {
    allow(client, 7, 2_000, 4_000, 4_999);
    RowPage<Integer> first = client.permittedPage(request().size(3).build());
    assertEquals(List.of(7, 2_000, 4_000), first.rows());
    assertTrue(first.hasMore());
    assertEquals(List.of(false, true), queries.stream().map(query -> query.ids().isPresent()).toList());
    RowPage<Integer> last = client.permittedPage(request().size(3).after(4_000).build());
    assertEquals(List.of(4_999), last.rows());
    assertFalse(last.hasMore());
  }

  @Test
  void pagingEndsIfTheRemainingResultsAreRevoked(Portcullis client) {
    allow(client, 1, 2, 3);
    String token = client.lookupResourcesPage(LOOKUP, PageRequest.ofSize(2)).nextToken().orElseThrow();
    client.write(List.of(Update.delete(viewer(3))));
    assertEquals(Optional.empty(), client.lookupResourcesPage(LOOKUP, PageRequest.ofSize(2).after(token)).nextToken());
  }

  @Test
  void rowsThatAreRevokedDuringTheQueryAreLeftOut(Portcullis client) {
    allow(client, 7, 2_000);
    RowPage<Integer> page = client.permittedPage(request().size(3).fetch(query -> {
      query.after().ifPresent(row -> client.write(List.of(Update.delete(viewer(7)))));
      return fetch(query);
    }).build());
    assertEquals(List.of(2_000), page.rows());
  }

  @Test
  void failedRowsFailThePageUnlessHandled(Portcullis client) {
    allow(client, 1);
    client.write(List.of(Update.touch(viewer(2).withCaveat("is_level", Map.of()))));
    assertEquals(List.of(1), client.permittedPage(request().size(3).build()).rows());
    RowPageRequest.Builder<Integer> broken = request().size(3).context(Map.of("level", "high"));
    assertThrows(PortcullisException.class, () -> client.permittedPage(broken.build()));
    List<Integer> failed = new ArrayList<>();
    assertEquals(List.of(1), client.permittedPage(broken.onError((row, e) -> failed.add(row)).build()).rows());
    assertEquals(List.of(2), failed);
  }

  @Test
  void limitsFailInsteadOfTruncating(Portcullis client) {
    allow(client, 1, 2, 3);
    assertEquals(List.of("row 1", "row 2", "row 3"), client.permittedIds(LOOKUP, 3));
    assertEquals("LIST_LIMIT_EXCEEDED",
        assertThrows(PortcullisException.class, () -> client.permittedIds(LOOKUP, 2)).reason());
    assertEquals("LIST_LIMIT_EXCEEDED", assertThrows(PortcullisException.class,
        () -> client.permittedPage(request().size(5).scanLimit(10).build())).reason());
  }

  @Test
  void pagesOfLookupsContinue(Portcullis client) {
    allow(client, 1, 2, 3);
    Page first = client.lookupResourcesPage(LOOKUP, PageRequest.ofSize(2));
    Page last = client.lookupResourcesPage(LOOKUP, PageRequest.ofSize(2).after(first.nextToken().orElseThrow()));
    assertEquals(2, first.items().size());
    assertEquals(List.of("row 3"), last.items().stream().map(found -> found.ref().id()).toList());
    assertEquals(Optional.empty(), last.nextToken());
  }

  @Test
  void lookupsNeedNoSchema(Portcullis client) {
    client.createRole("viewer", List.of("document#view"));
    client.grant(NewGrant.of(ALICE, "viewer", Ref.object("document", "a")));
    assertEquals(List.of("a"), client.permittedIds(LOOKUP, 1));
  }

  @Test
  void listsWaitForQuotasOnlyWithinTheirLimit() {
    AtomicInteger calls = new AtomicInteger();
    Supplier<Integer> refusedOnce = () -> {
      if (calls.incrementAndGet() % 2 == 1) {
        throw new PortcullisException(Status.RESOURCE_EXHAUSTED, ErrorInfo.getDefaultInstance(), Duration.ofMillis(1));
      }
      return calls.get();
    };
    assertEquals(2, new QuotaWait(QuotaWait.TOTAL_MAX).call(refusedOnce));
    assertThrows(PortcullisException.class, () -> new QuotaWait(Duration.ZERO).call(refusedOnce));
  }

  private RowPageRequest.Builder<Integer> request() {
    return RowPageRequest.<Integer>builder(ALICE, "view", "document").fetch(this::fetch).idOf(row -> "row " + row);
  }

  private List<Integer> fetch(RowQuery<Integer> query) {
    queries.add(query);
    return IntStream.range(query.after().orElse(-1) + 1, ROWS).boxed()
        .filter(row -> query.ids().map(ids -> ids.contains("row " + row)).orElse(true)).limit(query.limit()).toList();
  }

  private static void allow(Portcullis client, int... rows) {
    client.writeSchema(SCHEMA);
    client.write(IntStream.of(rows).mapToObj(row -> Update.touch(viewer(row))).toList());
  }

  private static Relationship viewer(int row) {
    return Relationship.of(Ref.object("document", "row " + row), "viewer", ALICE);
  }
}
