package com.example.documents;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.example.documents.Documents.Document;
import com.example.documents.Documents.Listing;
import dev.portcullis.Ref;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.http.HttpMethod;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.client.RestClient;

/** Runs the whole application over HTTP, on a secured cluster that loses its leader. */
class ClusterTest {
  private static final String SHARE = "/documents/{id}/viewers?name={name}";
  private static final String BOB = "bob@example.com";

  private Servers servers;
  private ConfigurableApplicationContext application;
  private RestClient http;

  @BeforeEach
  void start(@TempDir Path folder) throws Exception {
    servers = new Servers(folder);
    Stream<String> settings = servers.start().entrySet().stream().map(setting -> "--" + setting);
    Stream<String> more = Stream.of("--server.port=0", "--documents.wait-timeout=60s", "--portcullis.tenant=default");
    application = SpringApplication.run(Application.class, Stream.concat(settings, more).toArray(String[]::new));
    http = RestClient.builder()
        .baseUrl("http://127.0.0.1:" + application.getEnvironment().getProperty("local.server.port"))
        .defaultStatusHandler(status -> true, (request, response) -> {})
        .build();
  }

  @AfterEach
  void stop() throws InterruptedException {
    if (application != null) {
      application.close();
    }
    servers.stop();
  }

  @Test
  @Timeout(300)
  void accessFollowsTheDatabaseWhileTheLeaderIsKilled() throws Exception {
    servers.startSync();
    // So many hidden rows make the list helper pass the permitted IDs to the query.
    application.getBean(JdbcClient.class)
        .sql("INSERT INTO documents SELECT 'hidden' || n, 'aa' FROM generate_series(1, 5000) AS n").update();
    List<String> ids = Stream.of("d", "b", "a", "b", "c").map(this::create).toList();
    String plan = ids.getFirst();
    assertEquals(401, http.get().uri("/documents/{id}", plan).retrieve().toBodilessEntity().getStatusCode().value());
    assertEquals(401, read("", plan));
    assertEquals(400, call("alice", HttpMethod.GET, "/documents?size=0"));
    assertEquals(400, call("alice", HttpMethod.PUT, SHARE, plan, ""));
    assertEquals(403, call(BOB, HttpMethod.PUT, SHARE, plan, BOB));
    // Unescaped, this name would share the document with everyone.
    assertEquals(204, call("alice", HttpMethod.PUT, SHARE, plan, "*"));
    assertEquals(403, read(BOB, plan));
    for (String id : ids.subList(0, 4)) {
      assertEquals(204, call("alice", HttpMethod.PUT, SHARE, id, BOB));
      assertEquals(200, read(BOB, id));
    }
    assertEquals(List.of("ab", "bd"), pages(BOB));
    assertEquals(List.of("ab", "bc", "d"), pages("alice"));

    var isOver = new AtomicBoolean();
    var isReading = new CountDownLatch(1);
    final CompletableFuture<Void> reader = CompletableFuture.runAsync(() -> {
      while (!isOver.get()) {
        isReading.countDown();
        assertEquals(200, read("alice", plan));
      }
    });
    isReading.await();
    try {
      servers.killLeader();
      assertEquals(204, call("alice", HttpMethod.DELETE, SHARE, plan, BOB));
      assertEquals(403, read(BOB, plan));
      assertEquals(List.of("ab", "b"), pages(BOB));
    } finally {
      isOver.set(true);
    }
    reader.join();

    servers.stopCluster();
    assertEquals(503, read("alice", plan));
    assertEquals(503, call("alice", HttpMethod.GET, "/documents"));
    var impatient = new Relationships(
        application.getBean(JdbcClient.class), application.getBean(TransactionTemplate.class), "10ms");
    Runnable change = () -> impatient.add(Ref.object("document", plan), "viewer", Ref.object("user", "carol"));
    assertEquals(Relationships.Outcome.PENDING, impatient.commitAndWait(change));
  }

  private String create(String title) {
    ResponseEntity<Document> response = http.post().uri("/documents?title={title}", title).header("X-User", "alice")
        .retrieve().toEntity(Document.class);
    assertEquals(HttpStatus.CREATED, response.getStatusCode());
    return response.getBody().id();
  }

  private int read(String user, String id) {
    return call(user, HttpMethod.GET, "/documents/{id}", id);
  }

  private int call(String user, HttpMethod method, String path, Object... values) {
    return http.method(method).uri(path, values).header("X-User", user).retrieve().toBodilessEntity()
        .getStatusCode().value();
  }

  /** Returns the joined titles of each page of two. */
  private List<String> pages(String user) {
    List<String> pages = new ArrayList<>();
    Document last = new Document("", "");
    while (true) {
      Listing page = http.get().uri("/documents?size=2&afterTitle={title}&afterId={id}", last.title(), last.id())
          .header("X-User", user).retrieve().body(Listing.class);
      pages.add(String.join("", page.documents().stream().map(Document::title).toList()));
      if (!page.hasMore()) {
        return pages;
      }
      last = page.documents().get(1);
    }
  }
}
