package com.example.documents;

import com.example.documents.Relationships.Outcome;
import dev.portcullis.Portcullis;
import dev.portcullis.Ref;
import dev.portcullis.RowPage;
import dev.portcullis.RowPageRequest;
import dev.portcullis.RowQuery;
import java.security.Principal;
import java.util.List;
import java.util.UUID;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.security.access.prepost.PreAuthorize;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** Creates, reads, lists and shares documents. */
@RestController
class Documents {
  private static final int PAGE_ROWS_MAX = 1_000;

  record Document(String id, String title) {}

  record Listing(List<Document> documents, boolean hasMore) {}

  private final Portcullis client;
  private final JdbcClient database;
  private final Relationships relationships;

  Documents(Portcullis client, JdbcClient database, Relationships relationships) {
    this.client = client;
    this.database = database;
    this.relationships = relationships;
  }

  @PostMapping("/documents")
  ResponseEntity<Document> create(Principal user, @RequestParam String title) {
    var document = new Document(UUID.randomUUID().toString(), title);
    Outcome outcome = relationships.commitAndWait(() -> {
      database.sql("INSERT INTO documents (id, title) VALUES (:id, :title)").paramSource(document).update();
      relationships.add(Ref.object("document", document.id()), "owner", user(user.getName()));
    });
    return respond(outcome, HttpStatus.CREATED).body(document);
  }

  @GetMapping("/documents/{id}")
  @PreAuthorize("hasPermission(#id, 'document', 'view')")
  ResponseEntity<Document> read(@PathVariable String id) {
    return ResponseEntity.of(
        database.sql("SELECT id, title FROM documents WHERE id = ?").param(id).query(Document.class).optional());
  }

  /** Returns the user's documents by title. The next page begins after the last document's title and ID. */
  @GetMapping("/documents")
  Listing list(
      Principal user,
      @RequestParam(defaultValue = "50") int size,
      @RequestParam(defaultValue = "") String afterTitle,
      @RequestParam(defaultValue = "") String afterId) {
    if (size < 1 || size > PAGE_ROWS_MAX) {
      throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "`size` is out of range");
    }
    RowPage<Document> page = client.permittedPage(
        RowPageRequest.<Document>builder(user(user.getName()), "view", "document")
            .fetch(this::fetch).idOf(Document::id).size(size).after(new Document(afterId, afterTitle)).build());
    return new Listing(page.rows(), page.hasMore());
  }

  @PutMapping("/documents/{id}/viewers")
  @PreAuthorize("hasPermission(#id, 'document', 'share')")
  ResponseEntity<Void> share(@PathVariable String id, @RequestParam String name) {
    Runnable change = () -> relationships.add(Ref.object("document", id), "viewer", user(name));
    return respond(relationships.commitAndWait(change), HttpStatus.NO_CONTENT).build();
  }

  @DeleteMapping("/documents/{id}/viewers")
  @PreAuthorize("hasPermission(#id, 'document', 'share')")
  ResponseEntity<Void> unshare(@PathVariable String id, @RequestParam String name) {
    Runnable change = () -> relationships.remove(Ref.object("document", id), "viewer", user(name));
    return respond(relationships.commitAndWait(change), HttpStatus.NO_CONTENT).build();
  }

  private List<Document> fetch(RowQuery<Document> query) {
    Document after = query.after().orElseThrow();
    return database.sql(
        """
        SELECT id, title FROM documents
        WHERE (title, id) > (:title, :id) AND (CAST(:ids AS text[]) IS NULL OR id = ANY(:ids))
        ORDER BY title, id LIMIT :limit
        """)
        .param("title", after.title())
        .param("id", after.id())
        .param("ids", query.ids().map(ids -> ids.toArray(String[]::new)).orElse(null))
        .param("limit", query.limit())
        .query(Document.class).list();
  }

  private static Ref user(String name) {
    try {
      return Ref.object("user", name);
    } catch (IllegalArgumentException error) {
      throw new ResponseStatusException(HttpStatus.BAD_REQUEST, "the user's name is not valid", error);
    }
  }

  private static ResponseEntity.BodyBuilder respond(Outcome outcome, HttpStatus success) {
    return ResponseEntity.status(switch (outcome) {
      case IN_EFFECT -> success;
      case PENDING -> HttpStatus.ACCEPTED;
      case REFUSED -> HttpStatus.CONFLICT;
    });
  }
}
