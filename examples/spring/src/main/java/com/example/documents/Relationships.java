package com.example.documents;

import dev.portcullis.Ref;
import java.sql.SQLException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** Changes access in the application's transaction, through the table that {@code portcullis sync} copies. */
@Component
class Relationships {
  private static final Logger LOG = LoggerFactory.getLogger(Relationships.class);
  private static final String ROW_REFUSED = "PC002";

  /** The state of a committed change. */
  enum Outcome { IN_EFFECT, PENDING, REFUSED }

  private final JdbcClient database;
  private final TransactionTemplate transaction;
  private final String timeout;

  Relationships(
      JdbcClient database, TransactionTemplate transaction, @Value("${documents.wait-timeout}") String timeout) {
    this.database = database;
    this.transaction = transaction;
    this.timeout = timeout;
  }

  /**
   * Commits the changes, and waits until every node has them and all earlier removals. Only a failed commit throws.
   * An enclosing transaction is refused, because it would put the commit after the wait.
   */
  @Transactional(propagation = Propagation.NEVER)
  Outcome commitAndWait(Runnable changes) {
    String ticket = transaction.execute(status -> {
      changes.run();
      return database.sql("SELECT portcullis.ticket()").query(String.class).single();
    });
    try {
      database.sql("CALL portcullis.wait(?, ?)").params(ticket, timeout).update();
      return Outcome.IN_EFFECT;
    } catch (DataAccessException error) {
      LOG.warn("transaction {} may not be in effect: {}", ticket, error.getMessage());
      boolean isRefused = error.getCause() instanceof SQLException cause && ROW_REFUSED.equals(cause.getSQLState());
      return isRefused ? Outcome.REFUSED : Outcome.PENDING;
    }
  }

  void add(Ref resource, String relation, Ref subject) {
    // `wait` reports a refused addition only to a transaction that wrote the row, so a repeated request rewrites it.
    remove(resource, relation, subject);
    database.sql(
        """
        INSERT INTO portcullis.relationships (resource, relation, subject) VALUES (?, ?, ?) ON CONFLICT DO NOTHING
        """)
        .params(resource.toString(), relation, subject.toString()).update();
  }

  void remove(Ref resource, String relation, Ref subject) {
    database.sql("DELETE FROM portcullis.relationships WHERE resource = ? AND relation = ? AND subject = ?")
        .params(resource.toString(), relation, subject.toString()).update();
  }
}
