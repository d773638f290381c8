package dev.portcullis;

import java.time.Duration;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiConsumer;
import java.util.function.Function;

/**
 * Asks for a page of the application's rows on whose resources a subject has a permission.
 *
 * @param <R> the application's row
 */
public final class RowPageRequest<R> {
  private static final int PAGE_ROWS_MAX = 1_000;
  private static final int SCAN_ROWS_DEFAULT = 50_000;

  final ResourceLookup lookup;
  final Function<RowQuery<R>, List<R>> fetch;
  final Function<R, String> idOf;
  final int size;
  final R after;
  final Map<String, ?> context;
  final ReadOption relationships;
  final int scanLimit;
  final Duration maxWait;
  final BiConsumer<R, PortcullisException> onError;

  private RowPageRequest(Builder<R> builder) {
    Require.that(builder.fetch != null && builder.idOf != null, "a page needs both fetch and idOf");
    Require.that(builder.size >= 1 && builder.size <= PAGE_ROWS_MAX, "the size must be from 1 to " + PAGE_ROWS_MAX);
    Require.that(builder.scanLimit > 0, "the scan limit must be positive");
    lookup = builder.lookup.withContext(builder.context);
    fetch = builder.fetch;
    idOf = builder.idOf;
    size = builder.size;
    after = builder.after;
    context = new LinkedHashMap<>(builder.context);
    relationships = ReadOption.contextual(builder.relationships);
    scanLimit = builder.scanLimit;
    maxWait = builder.maxWait;
    onError = builder.onError;
  }

  /** Starts a request, as in {@code RowPageRequest.<Document>builder(user, "view", "document")}. */
  public static <R> Builder<R> builder(Ref subject, String permission, String resourceType) {
    return new Builder<>(ResourceLookup.of(subject, permission, resourceType));
  }

  /**
   * Collects the parts of a request. It needs {@link #fetch}, {@link #idOf} and {@link #size}.
   *
   * @param <R> the application's row
   */
  public static final class Builder<R> {
    private final ResourceLookup lookup;
    private Function<RowQuery<R>, List<R>> fetch;
    private Function<R, String> idOf;
    private int size;
    private R after;
    private Map<String, ?> context = Map.of();
    private Collection<Relationship> relationships = List.of();
    private int scanLimit = SCAN_ROWS_DEFAULT;
    private Duration maxWait = QuotaWait.TOTAL_MAX;
    private BiConsumer<R, PortcullisException> onError;

    private Builder(ResourceLookup lookup) {
      this.lookup = lookup;
    }

    /** Runs the application's query, on the calling thread. Its order must have no ties. */
    public Builder<R> fetch(Function<RowQuery<R>, List<R>> fetch) {
      this.fetch = fetch;
      return this;
    }

    /** Gives the bare, unescaped ID of a row's resource. */
    public Builder<R> idOf(Function<R, String> idOf) {
      this.idOf = idOf;
      return this;
    }

    /** Sets the number of rows, from 1 to 1,000. */
    public Builder<R> size(int size) {
      this.size = size;
      return this;
    }

    /** Continues after the last row of the previous page. Null selects the first page. */
    public Builder<R> after(R row) {
      after = row;
      return this;
    }

    /** Sets the parameters of caveats, as in {@link Check#withContext}. */
    public Builder<R> context(Map<String, ?> parameters) {
      context = parameters;
      return this;
    }

    /** Sets contextual relationships, as in {@link ReadOption#contextual}. */
    public Builder<R> relationships(Collection<Relationship> relationships) {
      this.relationships = relationships;
      return this;
    }

    /** Fails with {@code LIST_LIMIT_EXCEEDED} if this many rows do not fill the page. The default is 50,000. */
    public Builder<R> scanLimit(int rows) {
      scanLimit = rows;
      return this;
    }

    /** Limits the total wait for the tenant's quota. The default is 30 s. */
    public Builder<R> maxWait(Duration maxWait) {
      this.maxWait = Objects.requireNonNull(maxWait);
      return this;
    }

    /** Receives a row whose check failed, which is left out unless the handler throws. Without one, the call fails. */
    public Builder<R> onError(BiConsumer<R, PortcullisException> handler) {
      onError = handler;
      return this;
    }

    /** Returns the request, or throws {@link IllegalArgumentException} if a part is missing or out of range. */
    public RowPageRequest<R> build() {
      return new RowPageRequest<>(this);
    }
  }
}
