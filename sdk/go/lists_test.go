package portcullis_test

// `test_lists.py` and `lists.test.js` have the same cases. tests/interop/lists adds a database and concurrent writes.

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/portcullistest"
	pb "portcullis.invalid/portcullis/portcullisv1"
)

const rowCount = 3_000

type (
	rowQuery   = portcullis.RowQuery[int]
	rowPage    = portcullis.RowPage[int]
	rowRequest = portcullis.RowPageRequest[int]
)

var annViews = portcullis.ResourceLookup{Subject: "user:ann", Permission: "view", ResourceType: "document"}

func rowID(row int) string { return fmt.Sprintf("é #+:%04d", row) }

func rowRange(start, end, step int) []int {
	rows := []int{}
	for row := start; row < end; row += step {
		rows = append(rows, row)
	}
	return rows
}

func shares(caveat portcullis.Relationship, rows ...int) (all []portcullis.Relationship) {
	for _, row := range rows {
		all = append(all, portcullis.Relate(portcullis.Object("document", rowID(row)), "viewer", "user:ann")+caveat)
	}
	return all
}

func selectRows(_ context.Context, query rowQuery) (rows []int, _ error) {
	for row := 0; row < rowCount && len(rows) < query.Limit; row++ {
		if (query.After == nil || row > *query.After) && (query.IDs == nil || slices.Contains(query.IDs, rowID(row))) {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func firstRows(size int) rowRequest {
	return rowRequest{Subject: "user:ann", Permission: "view", ResourceType: "document", Fetch: selectRows, IDOf: rowID, Size: size}
}

func TestPagesAreFullAndHaveEachPermittedRowOnce(t *testing.T) {
	for steps, visible := range map[string][]int{
		"[[64 0]]":                  {},
		"[[64 0] [128 0] [6 5]]":    rowRange(0, 5, 1),
		"[[64 0] [128 0]]":          rowRange(0, rowCount, 20),
		"[[64 0] [6 10]]":           rowRange(0, rowCount, 300),
		"[[64 0] [128 0] [6 2500]]": rowRange(500, rowCount, 1),
	} {
		t.Run(fmt.Sprint(len(visible)), func(t *testing.T) {
			client, ctx := withSchema(t, append(shares("", visible...), shares("[office]", 7, 499)...)...), t.Context()
			var queries [][2]int
			request := firstRows(5)
			request.Fetch = func(ctx context.Context, query rowQuery) ([]int, error) {
				queries = append(queries, [2]int{query.Limit, len(query.IDs)})
				return selectRows(ctx, query)
			}
			equal(t, must(portcullis.PermittedPage(ctx, client, request))(t), rowPage{Rows: visible[:min(5, len(visible))], HasMore: len(visible) > 5})
			equal(t, fmt.Sprint(queries), steps)
			request = firstRows(max(len(visible)/5, 1))
			ids := []string{}
			for rows := range slices.Chunk(visible, request.Size) {
				for _, row := range rows {
					ids = append(ids, rowID(row))
				}
				equal(t, must(portcullis.PermittedPage(ctx, client, request))(t), rowPage{Rows: rows, HasMore: len(ids) < len(visible)})
				request.After = &rows[len(rows)-1]
			}
			equal(t, must(client.PermittedIDs(ctx, annViews, max(len(ids), 1)))(t), ids)
		})
	}
}

func TestRowsThatAreRevokedAfterTheirCheckOrTheLookupAreReplaced(t *testing.T) {
	client, request := withSchema(t, shares("", 0, 100, 200, 300, 400, 500)...), firstRows(2)
	request.Fetch = func(ctx context.Context, query rowQuery) ([]int, error) {
		if query.IDs != nil {
			must(client.WriteRelationships(ctx, portcullis.Updates{Delete: shares("", 0, 100, 200)}))(t)
		}
		return selectRows(ctx, query)
	}
	equal(t, must(portcullis.PermittedPage(t.Context(), client, request))(t), rowPage{Rows: []int{300, 400}, HasMore: true})
}

func TestTheContextAndRelationshipsReachEveryCallOfAList(t *testing.T) {
	client, request, lookup := withSchema(t, shares("[office]", 900)...), firstRows(5), annViews
	lookup.Context = map[string]any{"zone": "a", "here": "a"}
	request.Context, request.Relationships = lookup.Context, shares("", 800)
	equal(t, must(portcullis.PermittedPage(t.Context(), client, request))(t).Rows, []int{800, 900})
	contextual := portcullis.WithContextualRelationships(request.Relationships...)
	equal(t, must(client.PermittedIDs(t.Context(), lookup, 2, contextual))(t), []string{rowID(800), rowID(900)})
}

func TestOnlyTheChecksOfAFilterAreMarked(t *testing.T) {
	tenant, ctx := withSchema(t, shares("", 900)...).Tenant(), t.Context()
	var calls []string
	record := func(ctx context.Context, method string) {
		outgoing, _ := metadata.FromOutgoingContext(ctx)
		calls = append(calls, fmt.Sprint(path.Base(method), outgoing["portcullis-purpose"]))
	}
	unary := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, next grpc.UnaryInvoker, options ...grpc.CallOption) error {
		record(ctx, method)
		return next(ctx, method, request, response, conn, options...)
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		record(ctx, method)
		return next(ctx, desc, conn, method, options...)
	}
	client := must(portcullis.New(portcullis.Options{
		Endpoints: []string{portcullistest.Shared(t).Endpoint}, Timeout: time.Minute, MaxDecisionAge: time.Minute,
		DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream)},
	}))(t).ForTenant(tenant)
	defer client.Close()
	checks := []portcullis.Check{{Subject: "user:ann", Permission: "view", Resource: "document:a"}}
	for batch, relationships := range map[string][]portcullis.Relationship{"BatchCheck": nil, "BatchCheckContextual": shares("", 800)} {
		calls = nil
		request, contextual := firstRows(5), portcullis.WithContextualRelationships(relationships...)
		request.Relationships = relationships
		must(portcullis.PermittedPage(ctx, client, request))(t)
		must(client.CheckBatch(metadata.AppendToOutgoingContext(ctx, "portcullis-purpose", "filter"), checks, contextual))(t)
		must(client.CheckBatch(ctx, checks, contextual))(t)
		marked := batch + "[filter]"
		equal(t, calls, []string{marked, "ListResources[]", marked, marked, batch + "[]"})
	}
}

func TestAFailedCheckFailsThePageUnlessItIsHandled(t *testing.T) {
	client, ctx := withSchema(t, append(shares("[office]", 0), shares("", rowRange(1, 9, 1)...)...)...), t.Context()
	request := firstRows(5)
	request.Permission = "veiw"
	fails(t, errorOf(portcullis.PermittedPage(ctx, client, request)), portcullis.ErrRefused, "PERMISSION_NOT_FOUND")
	request.Permission, request.Context = "view", map[string]any{"zone": 1, "here": "a"}
	fails(t, errorOf(portcullis.PermittedPage(ctx, client, request)), portcullis.ErrInvalid, "CAVEAT_EVALUATION_FAILED")
	var failed []any
	request.OnError = func(row int, err error) error {
		failed = append(failed, row, portcullis.Reason(err))
		return nil
	}
	equal(t, must(portcullis.PermittedPage(ctx, client, request))(t).Rows, []int{1, 2, 3, 4, 5})
	equal(t, failed, []any{0, "CAVEAT_EVALUATION_FAILED"})
	request.Fetch = func(context.Context, rowQuery) ([]int, error) { return []int{1}, io.ErrUnexpectedEOF }
	equal(t, errorOf(portcullis.PermittedPage(ctx, client, request)), io.ErrUnexpectedEOF)
}

func TestALimitFailsInsteadOfTruncating(t *testing.T) {
	client, ctx, request := withSchema(t, shares("", 900, 901)...), t.Context(), firstRows(5)
	fails(t, errorOf(client.PermittedIDs(ctx, annViews, 1)), portcullis.ErrResourceExhausted, "LIST_LIMIT_EXCEEDED")
	request.ScanLimit = 100
	request.Fetch = func(_ context.Context, query rowQuery) ([]int, error) { return rowRange(0, query.Limit, 1), nil }
	fails(t, errorOf(portcullis.PermittedPage(ctx, client, request)), portcullis.ErrResourceExhausted, "LIST_LIMIT_EXCEEDED")
	equal(t, must(client.PermittedIDs(ctx, annViews.LimitedTo(portcullis.Object("document", rowID(901))), 1))(t), []string{rowID(901)})
}

func withQuota(t *testing.T, client *portcullis.Client, checksPerSecond uint64) *portcullis.Client {
	request := &pb.ConfigureTenantRequest{Id: client.Tenant(), Quotas: &pb.Quotas{ChecksPerSecond: &checksPerSecond}}
	must(pb.NewTenantsClient(client).ConfigureTenant(t.Context(), request))(t)
	return client
}

func TestListsWaitForTheQuota(t *testing.T) {
	// Without a schema, each lookup makes two calls.
	ctx, withRoles := t.Context(), portcullistest.NewClient(t)
	equal(t, withRoles.CreateRole(ctx, "viewer", []string{"document#view"}), nil)
	for _, row := range []int{0, 900} {
		must(withRoles.Grant(ctx, portcullis.Grant{Subject: "user:ann", Role: "viewer", Scope: portcullis.Object("document", rowID(row))}))(t)
	}
	for _, client := range []*portcullis.Client{withRoles, withSchema(t, shares("", 0, 900)...)} {
		equal(t, must(portcullis.PermittedPage(ctx, withQuota(t, client, 40), firstRows(5)))(t).Rows, []int{0, 900})
		request := firstRows(40)
		request.Fetch = func(context.Context, rowQuery) ([]int, error) { return make([]int, 40), nil }
		equal(t, len(must(portcullis.PermittedPage(ctx, client, request))(t).Rows), 40)
		equal(t, must(client.PermittedIDs(ctx, annViews, 2))(t), []string{rowID(0), rowID(900)})
	}
}

func TestAWaitThatCannotHelpInTimeFails(t *testing.T) {
	for checksPerSecond, timeout := range map[uint64]time.Duration{0: time.Hour, 1: time.Hour, 3: 10 * time.Second} {
		t.Run(fmt.Sprint(checksPerSecond), func(t *testing.T) {
			client := withQuota(t, withSchema(t), checksPerSecond)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			fails(t, errorOf(portcullis.PermittedPage(ctx, client, firstRows(5))), portcullis.ErrResourceExhausted, "QUOTA_EXCEEDED")
			fails(t, errorOf(client.PermittedIDs(ctx, annViews, 1)), portcullis.ErrResourceExhausted, "QUOTA_EXCEEDED")
		})
	}
}

func TestAWaitCanBeCancelled(t *testing.T) {
	client, began := withQuota(t, withSchema(t), 3), time.Now()
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(time.Second, cancel)
	fails(t, errorOf(portcullis.PermittedPage(ctx, client, firstRows(5))), context.Canceled, "")
	// The first batch takes 21 s to pay off.
	equal(t, time.Since(began) < 20*time.Second, true)
}

func TestWrongArgumentsOfAList(t *testing.T) {
	client, ctx := withSchema(t), t.Context()
	all := func(context.Context, rowQuery) ([]int, error) { return rowRange(0, rowCount, 1), nil }
	for _, change := range []func(*rowRequest){
		func(r *rowRequest) { r.Size = 0 },
		func(r *rowRequest) { r.Size = 1_001 },
		func(r *rowRequest) { r.ScanLimit = -1 },
		func(r *rowRequest) { r.IDOf = func(int) string { return "" } },
		func(r *rowRequest) { r.Fetch = all },
		func(r *rowRequest) { r.Fetch = nil },
	} {
		request := firstRows(5)
		change(&request)
		fails(t, errorOf(portcullis.PermittedPage(ctx, client, request)), portcullis.ErrInvalid, "")
	}
	conditional := annViews
	conditional.IncludeConditional = true
	fails(t, errorOf(client.PermittedIDs(ctx, conditional, 1)), portcullis.ErrInvalid, "")
	fails(t, errorOf(client.PermittedIDs(ctx, annViews, 0)), portcullis.ErrInvalid, "")
	fails(t, errorOf(client.PermittedIDs(ctx, annViews.LimitedTo(""), 1)), portcullis.ErrInvalid, "")
}

func TestAHandledRowDoesNotFailThePageThroughTheLookup(t *testing.T) {
	client, request := withSchema(t, append(shares("[office]", 100), shares("", 900)...)...), firstRows(5)
	request.Context = map[string]any{"zone": 1, "here": "a"}
	fails(t, errorOf(portcullis.PermittedPage(t.Context(), client, request)), portcullis.ErrInvalid, "CAVEAT_EVALUATION_FAILED")
	var failed []int
	request.OnError = func(row int, _ error) error {
		failed = append(failed, row)
		return nil
	}
	equal(t, must(portcullis.PermittedPage(t.Context(), client, request))(t).Rows, []int{900})
	equal(t, failed, []int{100})
}
