package portcullis_test

// These tests call a real node. The scenarios in tests/interop/sdk add clusters, TLS and faults.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/portcullistest"
	pb "portcullis.invalid/portcullis/portcullisv1"
)

func TestMain(m *testing.M) { os.Exit(portcullistest.Run(m)) }

const schema = `
use expiration
caveat office(zone string, here string) { zone == here }
definition user {}
definition folder {}
definition document {
	relation parent: folder
	relation viewer: user | user:* | user with office | user with office and expiration
	relation banned: user
	permission view = viewer - banned
}`

func withSchema(t *testing.T, relationships ...portcullis.Relationship) *portcullis.Client {
	t.Parallel()
	client := portcullistest.NewClient(t)
	if err := client.WriteSchema(t.Context(), schema); err != nil {
		t.Fatal(err)
	}
	for batch := range slices.Chunk(relationships, 1_000) {
		must(client.WriteRelationships(t.Context(), portcullis.Updates{Create: batch}))(t)
	}
	return client
}

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func collect[T any](results iter.Seq2[T, error]) (all []T, err error) {
	for result, err := range results {
		if err != nil {
			return all, err
		}
		all = append(all, result)
	}
	return all, nil
}

func equal[T any](t *testing.T, actual, expected T) {
	t.Helper()
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("got %+v, expected %+v", actual, expected)
	}
}

func fails(t *testing.T, err, category error, reason string) {
	t.Helper()
	if !errors.Is(err, category) || portcullis.Reason(err) != reason {
		t.Errorf("got %v with the reason %q, expected %v with %q", err, portcullis.Reason(err), category, reason)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestAGrantAllowsUntilItIsRevoked(t *testing.T) {
	client, ctx := portcullistest.NewClient(t), t.Context()
	request := portcullis.Grant{Subject: "user:alice", Role: "viewer", Scope: "document:plan", Duration: new(time.Hour)}
	err := errorOf(client.Grant(ctx, request))
	fails(t, err, portcullis.ErrNotFound, "ROLE_NOT_FOUND")
	equal(t, status.Code(err), codes.NotFound)
	equal(t, client.CreateRole(ctx, "viewer", []string{"document#view"}), nil)
	fails(t, client.CreateRole(ctx, "viewer", []string{"document#view"}), portcullis.ErrAlreadyExists, "ROLE_EXISTS")

	options := []portcullis.WriteOption{portcullis.IdempotencyKey("once"), portcullis.WithReason("audit")}
	grant := must(client.Grant(ctx, request, options...))(t)
	equal(t, must(client.Grant(ctx, request, options...))(t).Id, grant.Id)
	equal(t, grant.Reason == "audit" && grant.End != nil, true)
	decision := must(client.Check(ctx, portcullis.Check{Subject: "user:alice", Permission: "view", Resource: "document:plan"}))(t)
	equal(t, decision.Allowed() && decision.GrantID == grant.Id, true)

	lookup := portcullis.ResourceLookup{Subject: "user:alice", Permission: "view", ResourceType: "document"}
	equal(t, must(collect(client.LookupResources(ctx, lookup)))(t), []portcullis.FoundResource{{Resource: "document:plan"}})

	equal(t, client.Revoke(ctx, grant.Id), nil)
	equal(t, must(client.IsAllowed(ctx, "user:alice", "view", "document:plan"))(t), false)
	past := portcullis.WithConsistency(&pb.Consistency{Mode: &pb.Consistency_AtExact{AtExact: decision.Evaluation.Position.Token}})
	equal(t, must(client.IsAllowed(ctx, "user:alice", "view", "document:plan", past))(t), true)
}

func TestAConditionalResultDoesNotAllow(t *testing.T) {
	relationship := must(portcullis.Relate("document:plan", "viewer", "user:alice").WithCaveat("office", map[string]any{"zone": `a"]`}))(t)
	client, ctx := withSchema(t, relationship.WithExpiration(time.Now().Add(time.Hour))), t.Context()
	equal(t, must(client.IsAllowed(ctx, "user:alice", "view", "document:plan"))(t), false)

	results := must(client.CheckBatch(ctx, []portcullis.Check{
		{Subject: "user:alice", Permission: "view", Resource: "document:plan"},
		{Subject: "user:alice", Permission: "view", Resource: "document:plan", Context: map[string]any{"here": `a"]`}},
		{Subject: "user:alice", Permission: "veiw", Resource: "document:plan"},
	}))(t)
	equal(t, []bool{results[0].Allowed(), results[1].Allowed(), results[2].Allowed()}, []bool{false, true, false})
	equal(t, results[0].Missing, []string{"here"})
	fails(t, results[2].Err, portcullis.ErrRefused, "PERMISSION_NOT_FOUND")

	resources := portcullis.ResourceLookup{Subject: "user:alice", Permission: "view", ResourceType: "document"}
	subjects := portcullis.SubjectLookup{Resource: "document:plan", Permission: "view", SubjectType: "user"}
	equal(t, len(must(collect(client.LookupResources(ctx, resources)))(t))+len(must(collect(client.LookupSubjects(ctx, subjects)))(t)), 0)
	resources.IncludeConditional, subjects.IncludeConditional = true, true
	equal(t, must(collect(client.LookupResources(ctx, resources)))(t)[0].Missing, []string{"here"})
	equal(t, must(collect(client.LookupSubjects(ctx, subjects)))(t)[0].Missing, []string{"here"})
}

func TestAnIDNeverChangesTheMeaningOfACall(t *testing.T) {
	client, ctx := withSchema(t, "document:plan#viewer@user:alice"), t.Context()
	for _, id := range []string{"*", "a#member", "a@b", "a:b", "a[office]", "%2A", "Zoë\x00", "..."} {
		document, user := portcullis.Object("document", id), portcullis.Object("user", id)
		relationship := portcullis.Relate(document, "viewer", user)
		must(client.WriteRelationships(ctx, portcullis.Updates{Touch: []portcullis.Relationship{relationship}}))(t)
		equal(t, must(client.IsAllowed(ctx, user, "view", document))(t), true)
		equal(t, must(client.IsAllowed(ctx, "user:bob", "view", document))(t), false)
		equal(t, must(collect(client.ReadRelationships(ctx, portcullis.BySubject(user))))(t), []portcullis.Relationship{relationship})
		resource, relation, subject := relationship.Parts()
		equal(t, []any{resource, relation, subject}, []any{document, "viewer", user})
		equal(t, must(client.DeleteRelationships(ctx, portcullis.ByResource(document)))(t).Deleted, 1)
	}
	for _, id := range []string{"", "\xff", strings.Repeat(" ", 342)} {
		document, user := portcullis.Object("document", id), portcullis.Object("user", id)
		fails(t, errorOf(client.IsAllowed(ctx, user, "view", "document:plan")), portcullis.ErrInvalid, "INVALID_FIELD")
		fails(t, errorOf(client.DeleteRelationships(ctx, portcullis.ByResource(document))), portcullis.ErrInvalid, "")
		fails(t, errorOf(client.DeleteRelationships(ctx, portcullis.BySubject(user))), portcullis.ErrInvalid, "INVALID_FIELD")
	}
	equal(t, must(client.IsAllowed(ctx, "user:alice", "view", "document:plan"))(t), true)
}

func TestWrongInputIsInvalid(t *testing.T) {
	client, ctx := withSchema(t), t.Context()
	equal(t, client.CreateRole(ctx, "a", []string{"document#view"}), nil)
	unencodable := map[string]any{"here": make(chan int)}
	for i, err := range []error{
		errorOf(client.IsAllowed(ctx, "alice", "view", "document:plan")),
		errorOf(client.IsAllowed(ctx, "user:alice", "\xff", "document:plan")),
		errorOf(client.Check(ctx, portcullis.Check{Context: unencodable})),
		errorOf(collect(client.LookupResources(ctx, portcullis.ResourceLookup{Context: unencodable}))),
		errorOf(collect(client.LookupSubjects(ctx, portcullis.SubjectLookup{}))),
		errorOf(collect(client.Watch(ctx, portcullis.Watch{}.After("yesterday")))),
		errorOf(client.DeleteRelationships(ctx, portcullis.Filter{})),
		errorOf(client.DeleteRelationships(ctx, portcullis.ByResource("").AndRelation("viewer"))),
		errorOf(collect(client.Watch(ctx, portcullis.Watch{Relationships: []portcullis.Filter{portcullis.BySubject("")}}))),
		errorOf(collect(client.ReadRelationships(ctx, portcullis.ByRelation("viewer"), portcullis.WithContextualRelationships("a:b#c@d:e")))),
		errorOf(client.Grant(ctx, portcullis.Grant{Subject: "user:a", Role: "a", Scope: "folder:a", Duration: new(-time.Hour)})),
		errorOf(client.Grant(ctx, portcullis.Grant{Subject: "user:a", Role: "a", Scope: "folder:a", Duration: new(time.Duration(0))})),
		errorOf(client.Grant(ctx, portcullis.Grant{Subject: "user:a", Role: "a", Scope: "folder:a", End: &time.Time{}})),
		errorOf(client.Grant(ctx, portcullis.Grant{Subject: "user:a", Role: "a", Scope: "folder:a", Duration: new(time.Hour), End: new(time.Now())})),
		errorOf(client.IsAllowed(metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer a"), "user:a", "view", "document:plan")),
	} {
		if !errors.Is(err, portcullis.ErrInvalid) {
			t.Errorf("case %d: %v", i, err)
		}
	}
}

func TestIteratorsCoverEveryPageAndCanBeLeft(t *testing.T) {
	relationships := []portcullis.Relationship{"document:0#parent@folder:q3", "document:open#viewer@user:*", "document:open#banned@user:alice"}
	for i := range 2_500 {
		relationships = append(relationships, portcullis.Relate(portcullis.Object("document", fmt.Sprint(i)), "viewer", "user:alice"))
	}
	client, ctx := withSchema(t, relationships...), t.Context()
	lookup := portcullis.ResourceLookup{Subject: "user:alice", Permission: "view", ResourceType: "document"}
	resources, stored := client.LookupResources(ctx, lookup), client.ReadRelationships(ctx, portcullis.BySubject("user:alice"))
	for range resources {
		break
	}
	for range stored {
		break
	}
	equal(t, len(must(collect(resources))(t)), 2_500)
	equal(t, len(must(collect(stored))(t)), 2_501)
	lookup = lookup.LimitedTo("folder:q3")
	equal(t, must(collect(client.LookupResources(ctx, lookup)))(t), []portcullis.FoundResource{{Resource: "document:0"}})
	subjects := must(collect(client.LookupSubjects(ctx, portcullis.SubjectLookup{Resource: "document:open", Permission: "view", SubjectType: "user"})))(t)
	equal(t, subjects, []portcullis.FoundSubject{{Subject: "user:*", Excluded: []portcullis.FoundSubject{{Subject: "user:alice"}}}})
}

func TestAnObjectIsMovedAndDeleted(t *testing.T) {
	client, ctx := withSchema(t, "document:plan#parent@folder:q3", "document:plan#viewer@user:alice"), t.Context()
	moved := must(client.ReplaceSubjects(ctx, "document:plan", "parent", []portcullis.Ref{"folder:q4"}))(t)
	equal(t, []uint64{moved.Created, moved.Deleted}, []uint64{1, 1})
	equal(t, must(client.DeleteObject(ctx, "document:plan"))(t).Deleted, 2)
}

func TestAWatchDeliversCommitsUntilItsContextEnds(t *testing.T) {
	client := withSchema(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var touched []string
	isFirst := true
	for message, err := range client.Watch(ctx, portcullis.Watch{Relationships: []portcullis.Filter{portcullis.ByRelation("viewer")}}) {
		if err != nil {
			fails(t, err, context.Canceled, "")
			continue
		}
		if isFirst {
			isFirst = false
			must(client.WriteRelationships(ctx, portcullis.Updates{Create: []portcullis.Relationship{"document:a#banned@user:b", "document:a#viewer@user:c"}}))(t)
		}
		for _, change := range message.Changes {
			touched = append(touched, change.GetRelationshipTouched())
			cancel()
		}
	}
	equal(t, touched, []string{"document:a#viewer@user:c"})
}

func TestCloseEndsWatchesAndLaterCalls(t *testing.T) {
	client := withSchema(t)
	for _, err := range client.Watch(t.Context(), portcullis.Watch{}) {
		if client.Close(); err != nil {
			fails(t, err, portcullis.ErrClosed, "")
		}
	}
	fails(t, errorOf(client.ForTenant("other").IsAllowed(t.Context(), "user:a", "view", "document:a")), portcullis.ErrClosed, "")
}

func TestStubsUseTheTenantAndLeaveTheRequestUnchanged(t *testing.T) {
	client, ctx := withSchema(t), t.Context()
	var header metadata.MD
	request := &pb.CreateLockRequest{Target: "user:eve"}
	first := must(pb.NewLocksClient(client).CreateLock(ctx, request, grpc.Header(&header)))(t)
	equal(t, request.Tenant == "" && request.Options == nil && len(header) > 0, true)
	must(pb.NewLocksClient(client.ForTenant("other")).GetLock(ctx, &pb.GetLockRequest{Tenant: client.Tenant(), Id: first.Lock.Id}))(t)

	load := must(pb.NewRelationshipsClient(client).LoadRelationships(ctx))(t)
	for _, relationship := range []string{"document:a#viewer@user:alice", "document:b#viewer@user:alice"} {
		equal(t, load.Send(&pb.LoadRelationshipsRequest{Relationships: []string{relationship}}), nil)
	}
	equal(t, load.CloseSend(), nil)
	for _, err := load.Recv(); err != io.EOF; _, err = load.Recv() {
		must(0, err)(t)
	}
	export := must(pb.NewRelationshipsClient(client).ExportRelationships(ctx, &pb.ExportRelationshipsRequest{}))(t)
	equal(t, len(must(export.Recv())(t).Relationships), 2)

	checks := must(pb.NewAuthorizationClient(client).StreamCheck(ctx))(t)
	for range 2 {
		equal(t, checks.Send(&pb.StreamCheckRequest{Item: &pb.CheckItem{Subject: "user:alice", Permission: "view", Resource: "document:a"}}), nil)
		equal(t, must(checks.Recv())(t).Result.GetDecision(), pb.Decision_DECISION_ALLOW)
	}
}

func TestAnEmptyNameDoesNotSelectTheDefaultTenant(t *testing.T) {
	client, ctx := withSchema(t), t.Context()
	unnamed := client.ForTenant("")
	fails(t, errorOf(unnamed.IsAllowed(ctx, "user:alice", "view", "document:plan")), portcullis.ErrInvalid, "")
	fails(t, errorOf(unnamed.DeleteObject(ctx, "document:plan")), portcullis.ErrInvalid, "")
	fails(t, errorOf(collect(unnamed.ReadRelationships(ctx, portcullis.ByRelation("viewer")))), portcullis.ErrInvalid, "")
	fails(t, errorOf(pb.NewRelationshipsClient(unnamed).LoadRelationships(ctx)), portcullis.ErrInvalid, "")
	equal(t, errorOf(unnamed.ForTenant(client.Tenant()).IsAllowed(ctx, "user:alice", "view", "document:plan")), nil)
}

func TestTheTenantDoesNotFilterTheAuditLog(t *testing.T) {
	client := withSchema(t)
	other := portcullistest.NewClient(t)
	equal(t, other.CreateRole(t.Context(), "elsewhere", []string{"document#view"}), nil)
	mentions := func(request *pb.ReadRecordsRequest) bool {
		records := must(pb.NewAuditClient(client).ReadRecords(t.Context(), request))(t)
		for message, err := records.Recv(); err != io.EOF; message, err = records.Recv() {
			if strings.Contains(must(message, err)(t).String(), other.Tenant()) {
				return true
			}
		}
		return false
	}
	equal(t, mentions(&pb.ReadRecordsRequest{Tenant: client.Tenant()}), false)
	equal(t, mentions(&pb.ReadRecordsRequest{}), true)
}

func TestALateDecisionIsDiscarded(t *testing.T) {
	tenant := withSchema(t, "document:plan#viewer@user:alice").Tenant()
	options := portcullis.Options{Endpoints: []string{portcullistest.Shared(t).Endpoint}, Timeout: time.Minute, MaxDecisionAge: 1}
	client := must(portcullis.New(options))(t).ForTenant(tenant)
	defer client.Close()
	isAllowed, err := client.IsAllowed(t.Context(), "user:alice", "view", "document:plan")
	equal(t, isAllowed, false)
	fails(t, err, portcullis.ErrTooOld, "")
	fails(t, err, portcullis.ErrUnavailable, "")
}

func TestAGuardDecidesItsWrite(t *testing.T) {
	client := withSchema(t, `document:a#viewer@user:ann[office:{"zone":"eu"}]`)
	share := func(check portcullis.Check) error {
		updates := portcullis.Updates{Create: []portcullis.Relationship{"document:a#viewer@user:bob"}}
		_, err := client.WriteRelationships(t.Context(), updates, portcullis.OnlyIf(check))
		return err
	}
	check := portcullis.Check{Subject: "user:ann", Permission: "view", Resource: "document:a"}
	if err := share(check); portcullis.Reason(err) != "PRECONDITION_FAILED" {
		t.Errorf("a conditional guard: %v", err)
	}
	if err := share(portcullis.Check{Subject: "user:ann", Permission: "view", Resource: "document:a#view@user:x"}); !errors.Is(err, portcullis.ErrInvalid) {
		t.Errorf("a malformed guard: %v", err)
	}
	check.Context = map[string]any{"here": "eu"}
	if err := share(check); err != nil {
		t.Error(err)
	}
}
