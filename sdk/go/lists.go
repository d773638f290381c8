package portcullis

// The application's database knows the order of a list, and Portcullis the access. Checking rows in order is fast for a
// subject who sees many of them, and sorting the result of a lookup is fast for one who sees few. The two take turns until
// either has the page. The lookup only narrows the query: a row is listed because a check allows it.
//
// `_lists.py` and `lists.ts` take the same steps.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
)

const (
	pageRowsMax     = 1_000
	batchRowsMin    = 64
	batchRowsMax    = 2_000
	scanRowsDefault = 50_000
	// idsPerRow is about how many results of a lookup cost as much as fetching and checking one row.
	idsPerRow = 32
	// While at least one row in rowsPerAllowMax is allowed, the page fills sooner than a lookup would end.
	rowsPerAllowMax = 32
	// quotaWaitMax is the longest that one list waits for quotas in total.
	quotaWaitMax = 30 * time.Second
	// A margin is added to each retry delay. It doubles from marginMin to marginMax, and half of it is random.
	marginMin = 10 * time.Millisecond
	marginMax = time.Second
)

// rowReasons are those for which one row can fail a whole lookup.
var rowReasons = []string{"CAVEAT_EVALUATION_FAILED", "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "NESTING_EXCEEDED"}

// RowPageRequest asks for a page of the application's rows on whose resources a subject has a permission.
type RowPageRequest[Row any] struct {
	Subject      Ref
	Permission   string
	ResourceType string
	// Fetch runs the application's query, whose order must have no ties.
	Fetch func(context.Context, RowQuery[Row]) ([]Row, error)
	// IDOf returns the unescaped ID of a row's resource.
	IDOf func(Row) string
	// Size is from 1 to 1,000. The fields after it are optional.
	Size int
	// After is the last row of the previous page.
	After *Row
	// Context has the parameters of caveats.
	Context map[string]any
	// Relationships are contextual, as in [WithContextualRelationships].
	Relationships []Relationship
	// ScanLimit fails the call with `LIST_LIMIT_EXCEEDED` if this many rows do not fill the page. The default is 50,000.
	ScanLimit int
	// OnError receives a row whose check failed. If it returns nil, the row is left out. Without it, the call fails.
	OnError func(Row, error) error
}

// RowQuery asks for the first Limit rows that sort after After. Fewer rows mean that no more follow.
type RowQuery[Row any] struct {
	// After is nil before the first row.
	After *Row
	Limit int
	// IDs, unless nil, are those of the only rows that are wanted. It then has at least one.
	IDs []string
}

// RowPage is a page of permitted rows. Only the last page is short.
type RowPage[Row any] struct {
	Rows    []Row
	HasMore bool
}

// PermittedPage returns the next rows that the subject may see, in the order of Fetch. One batch of checks allows all of
// them, after the last query. The errors of Fetch and OnError are returned unchanged. It waits for the tenant's quota,
// for at most 30 s in total and not beyond the context's deadline.
func PermittedPage[Row any](ctx context.Context, client *Client, request RowPageRequest[Row]) (RowPage[Row], error) {
	var none RowPage[Row]
	switch {
	case request.Size < 1 || request.Size > pageRowsMax:
		return none, invalid("Size is %d: give 1 to %d", request.Size, pageRowsMax)
	case request.ScanLimit < 0:
		return none, invalid("ScanLimit is %d: give a positive number, or 0 for the default", request.ScanLimit)
	case request.Fetch == nil || request.IDOf == nil:
		return none, invalid("Fetch or IDOf is nil: give both")
	}
	scan := rowScan[Row]{RowPageRequest: request, client: client, wait: newQuotaWait(client), ids: []string{}}
	scan.query = RowQuery[Row]{After: request.After, Limit: min(max(2*(request.Size+1), batchRowsMin), batchRowsMax)}
	var earlier []Row
	for scanned := 0; ; {
		limit := scan.query.Limit
		fetched, err := scan.fetch(ctx)
		if err != nil {
			return none, err
		}
		// The decisions of earlier rounds would otherwise age while a slow query runs.
		page, err := scan.check(ctx, slices.Concat(earlier, fetched))
		if err != nil || page.HasMore || len(fetched) < limit {
			return page, err
		}
		if scanned += limit; scanned >= cmp.Or(request.ScanLimit, scanRowsDefault) {
			return none, limitExceeded("the page is not full after %d rows: make Fetch apply After and IDs, or raise ScanLimit", scanned)
		}
		scan.query.After = new(fetched[limit-1])
		scan.query.Limit = min(2*limit, batchRowsMax)
		if !scan.hasLookupFailed && scan.query.IDs == nil && (len(page.Rows)-len(earlier))*rowsPerAllowMax < limit {
			if err := scan.lookUp(ctx, idsPerRow*limit); err != nil {
				return none, err
			}
		}
		earlier = page.Rows
	}
}

// PermittedIDs returns the unescaped IDs of all results of a lookup, for a query's `id = ANY(…)`. None is conditional. If
// there are more than limit, it fails with [ErrResourceExhausted] and the reason `LIST_LIMIT_EXCEEDED`. It waits for the
// tenant's quota as [PermittedPage] does.
func (c *Client) PermittedIDs(ctx context.Context, lookup ResourceLookup, limit int, options ...ReadOption) ([]string, error) {
	if limit < 1 {
		return nil, invalid("the limit is %d: give a positive number", limit)
	}
	if lookup.IncludeConditional {
		return nil, invalid("a conditional result is not permitted: unset IncludeConditional, or use LookupResources")
	}
	return withinQuota(ctx, newQuotaWait(c), func() ([]string, error) { return c.permittedIDs(ctx, lookup, limit, options) })
}

func (c *Client) permittedIDs(ctx context.Context, lookup ResourceLookup, limit int, options []ReadOption) ([]string, error) {
	// A driver sends a nil slice as NULL, which some queries take for no filter.
	ids := []string{}
	for found, err := range c.LookupResources(ctx, lookup, options...) {
		if err != nil {
			return nil, err
		}
		if ids, err = appendID(ids, found); err != nil {
			return nil, err
		}
		if len(ids) > limit {
			return nil, limitExceeded("`%s` has more than %d permitted IDs: raise the limit, or use LimitedTo or PermittedPage", lookup.Subject, limit)
		}
	}
	return ids, nil
}

// rowScan is the progress of one page.
type rowScan[Row any] struct {
	RowPageRequest[Row]
	client *Client
	wait   *quotaWait
	query  RowQuery[Row]
	// ids has the lookup's results so far. It is not nil, so that query.IDs can tell an empty lookup from an incomplete one.
	ids       []string
	pageToken string
	// hasLookupFailed leaves the rest of the page to checks, whose errors reach OnError.
	hasLookupFailed bool
}

func (s *rowScan[Row]) fetch(ctx context.Context) ([]Row, error) {
	if s.query.IDs != nil && len(s.query.IDs) == 0 {
		return nil, nil
	}
	rows, err := s.Fetch(ctx, s.query)
	if err == nil && len(rows) > s.query.Limit {
		return nil, invalid("Fetch returned %d rows: return at most Limit, here %d", len(rows), s.query.Limit)
	}
	return rows, err
}

// check returns the first page of these rows.
func (s *rowScan[Row]) check(ctx context.Context, rows []Row) (RowPage[Row], error) {
	page := RowPage[Row]{Rows: []Row{}}
	if len(rows) == 0 {
		return page, nil
	}
	checks := make([]Check, len(rows))
	for i, row := range rows {
		checks[i] = Check{Subject: s.Subject, Permission: s.Permission, Resource: Object(s.ResourceType, s.IDOf(row)), Context: s.Context}
		if _, _, err := ParseObject(checks[i].Resource); err != nil {
			return RowPage[Row]{}, err
		}
	}
	results, err := withinQuota(ctx, s.wait, func() ([]BatchResult, error) {
		return s.client.CheckBatch(markedAsFilter(ctx), checks, WithContextualRelationships(s.Relationships...))
	})
	if err != nil {
		return RowPage[Row]{}, err
	}
	for i, result := range results {
		if result.Err != nil && s.OnError != nil {
			result.Err = s.OnError(rows[i], result.Err)
		}
		if result.Err != nil {
			return RowPage[Row]{}, result.Err
		}
		if result.Allowed() {
			if page.HasMore = len(page.Rows) == s.Size; page.HasMore {
				break
			}
			page.Rows = append(page.Rows, rows[i])
		}
	}
	return page, nil
}

// lookUp reads more IDs, and narrows the query once it has all.
func (s *rowScan[Row]) lookUp(ctx context.Context, count int) error {
	lookup := ResourceLookup{Subject: s.Subject, Permission: s.Permission, ResourceType: s.ResourceType, Context: s.Context}
	page, err := withinQuota(ctx, s.wait, func() (Page[FoundResource], error) {
		return s.client.LookupResourcesPage(ctx, lookup, PageRequest{Size: count, Token: s.pageToken}, WithContextualRelationships(s.Relationships...))
	})
	if s.OnError != nil && slices.Contains(rowReasons, Reason(err)) {
		s.hasLookupFailed = true
		return nil
	}
	if err != nil {
		return err
	}
	for _, found := range page.Items {
		if s.ids, err = appendID(s.ids, found); err != nil {
			return err
		}
	}
	if s.pageToken = page.NextToken; s.pageToken == "" {
		s.query.IDs = s.ids
		s.query.Limit = s.Size + 1
	}
	return nil
}

// quotaWait is the time that one list may still wait. A node admits a batch of any size on credit, and refuses the next call
// until that is paid off. Starting the list again would therefore fail at the same call.
type quotaWait struct {
	pool         *pool
	left, margin time.Duration
}

func newQuotaWait(client *Client) *quotaWait {
	return &quotaWait{pool: client.pool, left: quotaWaitMax, margin: marginMin}
}

// withinQuota repeats a call after each retry delay, unless waiting cannot help in time.
func withinQuota[Result any](ctx context.Context, wait *quotaWait, call func() (Result, error)) (Result, error) {
	for {
		result, err := call()
		if err == nil {
			return result, nil
		}
		refusal := fromGRPC(err)
		// After the delay alone there is quota for one call. Every waiting caller would try to take it, and a lookup in a
		// tenant without a schema needs two.
		pause := refusal.RetryAfter + wait.margin/2 + rand.N(wait.margin/2)
		deadline, hasDeadline := ctx.Deadline()
		isTooLate := pause > wait.left || hasDeadline && pause >= time.Until(deadline)
		if refusal.Code != codes.ResourceExhausted || refusal.RetryAfter <= 0 || isTooLate {
			return result, err
		}
		wait.left, wait.margin = wait.left-pause, min(2*wait.margin, marginMax)
		// The next call reports an interruption.
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		case <-wait.pool.lifetime.Done():
		}
	}
}

// markedAsFilter replaces any purpose in the caller's metadata, so that the header has one value.
func markedAsFilter(ctx context.Context) context.Context {
	outgoing, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		outgoing = metadata.MD{}
	}
	outgoing.Set("portcullis-purpose", "filter")
	return metadata.NewOutgoingContext(ctx, outgoing)
}

func appendID(ids []string, found FoundResource) ([]string, error) {
	// A row whose ID looks like the pseudonym of an erased object is another object.
	if strings.Contains(string(found.Resource), ":~") {
		return ids, nil
	}
	_, id, err := ParseObject(found.Resource)
	return append(ids, id), err
}

func limitExceeded(format string, arguments ...any) *Error {
	return &Error{Code: codes.ResourceExhausted, Reason: "LIST_LIMIT_EXCEEDED", Message: fmt.Sprintf(format, arguments...)}
}
