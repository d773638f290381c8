package portcullis

// These tests script the nodes, for failures that a real cluster cannot produce on demand. They run in memory and on a
// simulated clock, so their durations are exact.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// script answers the calls to one node. A nil script refuses connections.
type script func(grpc.ServerStream) error

// simulate runs a test with a client of scripted nodes, and compares the nodes that got a call, in order, with visits.
func simulate(t *testing.T, visits string, scripts []script, test func(*testing.T, *Client)) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var visited string
		var options Options
		listeners := map[string]*bufconn.Listener{}
		for i, script := range scripts {
			endpoint := fmt.Sprintf("127.0.0.1:%d", i+1)
			options.Endpoints = append(options.Endpoints, endpoint)
			if script == nil {
				continue
			}
			listeners[endpoint] = bufconn.Listen(1 << 20)
			server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
				mu.Lock()
				visited += fmt.Sprint(i + 1)
				mu.Unlock()
				return script(stream)
			}))
			go server.Serve(listeners[endpoint])
			defer server.Stop()
		}
		options.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if listeners[address] == nil {
				return nil, errors.New("connection refused")
			}
			return listeners[address].DialContext(ctx)
		})}
		client, err := New(options)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		test(t, client)
		mu.Lock()
		defer mu.Unlock()
		if prefix, isOpen := strings.CutSuffix(visits, "…"); visited != visits && !(isOpen && strings.HasPrefix(visited, prefix)) {
			t.Errorf("the calls went to the nodes %q, not %q", visited, visits)
		}
	})
}

func hang(stream grpc.ServerStream) error {
	<-stream.Context().Done()
	return stream.Context().Err()
}

func respond(message any) script {
	return func(stream grpc.ServerStream) error { return stream.SendMsg(message) }
}

func refuse(code codes.Code, reason string) script {
	return func(grpc.ServerStream) error {
		s, _ := status.New(code, "refused").WithDetails(&errdetails.ErrorInfo{Reason: reason})
		return s.Err()
	}
}

func then(steps ...script) script {
	return func(stream grpc.ServerStream) error {
		for _, step := range steps {
			if err := step(stream); err != nil {
				return err
			}
		}
		return nil
	}
}

var (
	allow    = respond(&pb.CheckResponse{Decision: pb.Decision_DECISION_ALLOW})
	noLeader = refuse(codes.Unavailable, "NO_LEADER")
	lost     = refuse(codes.Unavailable, "")
)

func check(ctx context.Context, client *Client) error {
	isAllowed, err := client.IsAllowed(ctx, "user:alice", "view", "document:plan")
	if isAllowed != (err == nil) {
		panic(fmt.Sprint("allowed: ", isAllowed, ", with the error: ", err))
	}
	return err
}

func create(ctx context.Context, client *Client) error { return client.CreateRole(ctx, "viewer", nil) }
func revoke(ctx context.Context, client *Client) error { return client.Revoke(ctx, "grant") }

func createKey(ctx context.Context, client *Client) error {
	_, err := pb.NewCredentialsClient(client).CreateApiKey(ctx, &pb.CreateApiKeyRequest{})
	return err
}

func offboard(keepLinks bool) func(context.Context, *Client) error {
	return func(ctx context.Context, client *Client) error {
		_, err := pb.NewOffboardingClient(client).OffboardSubject(ctx, &pb.OffboardSubjectRequest{KeepLinks: keepLinks})
		return err
	}
}

func reportHeldBack(ctx context.Context, client *Client) error {
	_, err := pb.NewReportsClient(client).ReportAccess(ctx, &pb.ReportAccessRequest{IncludeHeldBack: true})
	return err
}

// old answers as a node of 0.6.0 does, which serves no strict path.
func old(stream grpc.ServerStream) error {
	if method, _ := grpc.MethodFromServerStream(stream); strings.HasSuffix(method, ".strict") {
		return status.Error(codes.Unimplemented, "")
	}
	return stream.SendMsg(&pb.WriteSchemaResponse{})
}

func within(timeout time.Duration, call func(context.Context, *Client) error) func(context.Context, *Client) error {
	return func(ctx context.Context, client *Client) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return call(ctx, client)
	}
}

func cancelled(call func(context.Context, *Client) error) func(context.Context, *Client) error {
	return func(ctx context.Context, client *Client) error {
		ctx, cancel := context.WithCancel(ctx)
		time.AfterFunc(time.Second, cancel)
		return call(ctx, client)
	}
}

func TestAttempts(t *testing.T) {
	const ms = time.Millisecond
	done := respond(&pb.WriteSchemaResponse{})
	redirect := then(func(stream grpc.ServerStream) error {
		stream.SetTrailer(metadata.Pairs(leaderHeader, "127.0.0.1:3"))
		return nil
	}, noLeader)
	for _, c := range []struct {
		name     string
		call     func(context.Context, *Client) error
		scripts  []script
		visits   string
		from, to time.Duration
		err      error
		reason   string
	}{
		{"a failure moves on at once", check, []script{nil, noLeader, allow}, "23", 0, 0, nil, ""},
		{"a slow check is hedged", check, []script{hang, allow}, "12", 20 * ms, 20 * ms, nil, ""},
		{"a refusal is final", check, []script{refuse(codes.NotFound, "A"), allow}, "1", 0, 0, ErrNotFound, "A"},
		{"another cluster is skipped", check, []script{refuse(codes.FailedPrecondition, reasonClusterMismatch), allow}, "12", 0, 0, nil, ""},
		{"an unknown decision fails", check, []script{respond(&pb.CheckResponse{Decision: 9})}, "1", 0, 0, ErrInternal, ""},
		{"a missing decision fails", check, []script{respond(&pb.CheckResponse{})}, "1", 0, 0, ErrInternal, ""},
		{"a cancelled check ends", cancelled(check), []script{hang, hang}, "12", 1000 * ms, 1000 * ms, context.Canceled, ""},
		{"an expired context sends nothing", within(0, create), []script{done}, "", 0, 0, context.DeadlineExceeded, ""},
		{"a write is not hedged", create, []script{hang, done}, "12", 2500 * ms, 2500 * ms, nil, ""},
		{"attempts share a short deadline", within(time.Second, create), []script{hang, done}, "12", 500 * ms, 500 * ms, nil, ""},
		{"the leader is preferred", create, []script{redirect, done, done}, "13", 0, 0, nil, ""},
		{"a refused write has failed", create, []script{noLeader}, "11…", 4000 * ms, 4500 * ms, ErrUnavailable, "NO_LEADER"},
		{"a lost write stays uncertain", create, []script{lost, refuse(codes.ResourceExhausted, "A")}, "12", 0, 0, ErrOutcomeUnknown, reasonOutcomeUnknown},
		{"a stored refusal stands", create, []script{lost, refuse(codes.AlreadyExists, "A")}, "12", 0, 0, ErrAlreadyExists, "A"},
		{"a cancelled write is uncertain", cancelled(create), []script{hang}, "1", 1000 * ms, 1000 * ms, context.Canceled, reasonOutcomeUnknown},
		{"a removal lasts longer", revoke, []script{noLeader}, "11…", 19000 * ms, 19500 * ms, ErrUnavailable, "NO_LEADER"},
		{"unless it reaches no node", revoke, []script{nil, nil}, "", 4000 * ms, 4500 * ms, ErrUnavailable, ""},
		{"an unkeyed write is not repeated", createKey, []script{nil, noLeader, lost, done}, "23", 0, 0, ErrOutcomeUnknown, reasonOutcomeUnknown},
		{"an old node gets the fields that it knows", offboard(false), []script{old}, "1", 0, 0, nil, ""},
		{"an old node refuses a recent field", offboard(true), []script{old, done}, "1", 0, 0, ErrRefused, reasonNodeTooOld},
		{"also that of a stream", reportHeldBack, []script{old}, "1", 0, 0, ErrRefused, reasonNodeTooOld},
		{"its refusal settles no earlier attempt", offboard(true), []script{lost, old}, "12", 0, 0, ErrOutcomeUnknown, reasonOutcomeUnknown},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, c.visits, c.scripts, func(t *testing.T, client *Client) {
				began := time.Now()
				err := c.call(t.Context(), client)
				if took := time.Since(began); !errors.Is(err, c.err) || Reason(err) != c.reason || took < c.from || took > c.to {
					t.Errorf("after %v: %v, with the reason %q", took, err, Reason(err))
				}
			})
		})
	}
}

func TestAnOvertakenNodeIsAvoidedAndTriedAgain(t *testing.T) {
	simulate(t, "122122", []script{hang, allow}, func(t *testing.T, client *Client) {
		for _, pause := range []time.Duration{0, time.Second, time.Second, 3 * time.Second} {
			time.Sleep(pause)
			if err := check(t.Context(), client); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestHedgesAreLimited(t *testing.T) {
	var budget hedgeBudget
	hedges := 0
	for range 10_000 {
		if budget.earn(); budget.spend() {
			hedges++
		}
	}
	if hedges != 1_099 {
		t.Errorf("%d hedges", hedges)
	}
}

func TestTheAttemptsOfAWriteShareOneKey(t *testing.T) {
	var keys []string
	record := func(stream grpc.ServerStream) error {
		var request pb.CreateRoleRequest
		err := stream.RecvMsg(&request)
		keys = append(keys, request.Options.GetIdempotencyKey())
		return err
	}
	simulate(t, "122", []script{then(record, lost), then(record, respond(&pb.CreateRoleResponse{}))}, func(t *testing.T, client *Client) {
		if err := errors.Join(create(t.Context(), client), create(t.Context(), client)); err != nil || keys[0] != keys[1] || keys[1] == keys[2] {
			t.Error(keys, err)
		}
	})
}

func TestALookupResumesAfterItsLastMessage(t *testing.T) {
	page := func(id Ref, token string) script {
		return respond(&pb.LookupResourcesResponse{Resources: []*pb.FoundResource{{Resource: string(id)}}, NextPageToken: token})
	}
	resumed := func(stream grpc.ServerStream) error {
		var request pb.ListResourcesRequest
		if stream.RecvMsg(&request); request.PageToken != "02a" || request.Consistency != nil {
			return status.Error(codes.InvalidArgument, request.String())
		}
		return nil
	}
	accept := func(stream grpc.ServerStream) error { return stream.SendHeader(nil) }
	scripts := []script{then(accept, lost), then(page("a", "02a"), lost), then(resumed, page("b", ""), lost)}
	simulate(t, "123", scripts, func(t *testing.T, client *Client) {
		var found []Ref
		exact := WithConsistency(&pb.Consistency{Mode: &pb.Consistency_AtExact{AtExact: "token"}})
		for result, err := range client.LookupResources(t.Context(), ResourceLookup{}, exact) {
			if found = append(found, result.Resource); err != nil {
				t.Error(err)
			}
		}
		if !slices.Equal(found, []Ref{"a", "b"}) {
			t.Error(found)
		}
	})
	simulate(t, "111111111", []script{then(accept, lost)}, func(t *testing.T, client *Client) {
		var last error
		for _, last = range client.LookupResources(t.Context(), ResourceLookup{}) {
		}
		if !errors.Is(last, ErrUnavailable) {
			t.Error(last)
		}
	})
}

func TestAWatchLeavesASilentNodeAndDeliversWholeCommits(t *testing.T) {
	part := func(token string, changes int, more bool) script {
		response := &pb.WatchResponse{Position: &pb.Position{Token: token}, Changes: slices.Repeat([]*pb.Change{{}}, changes)}
		return respond(&pb.WatchPart{Response: response, More: more})
	}
	resumed := func(stream grpc.ServerStream) error {
		var request pb.WatchRequest
		_, hasDeadline := stream.Context().Deadline()
		if stream.RecvMsg(&request); request.Since != "a" || hasDeadline {
			return status.Error(codes.InvalidArgument, request.String())
		}
		return nil
	}
	scripts := []script{
		then(part("a", 0, false), part("a", 2, true), hang),
		refuse(codes.ResourceExhausted, "TOO_MANY_WATCHERS"),
		then(resumed, part("a", 2, true), part("b", 1, false), refuse(codes.NotFound, "TENANT_NOT_FOUND")),
	}
	simulate(t, "123", scripts, func(t *testing.T, client *Client) {
		var seen []string
		for message, err := range client.Watch(t.Context(), Watch{}) {
			seen = append(seen, fmt.Sprint(message.GetPosition().GetToken(), len(message.GetChanges()), Reason(err)))
		}
		if !slices.Equal(seen, []string{"a0", "b3", "0TENANT_NOT_FOUND"}) {
			t.Error(seen)
		}
	})
}

func TestAnUnreachableAddressIsLoggedOnceForEachOutage(t *testing.T) {
	var output strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&output)
	simulate(t, "23…", []script{nil, noLeader, allow}, func(t *testing.T, client *Client) {
		for outage := 1; outage <= 2; outage++ {
			for range 3 {
				if err := check(t.Context(), client); err != nil {
					t.Fatal(err)
				}
				time.Sleep(avoidMax)
			}
			for _, part := range []string{"\n", "WARN", "address=127.0.0.1:1 ", "connection refused"} {
				if strings.Count(output.String(), part) != outage {
					t.Fatalf("outage %d: the log is %q", outage, output.String())
				}
			}
			client.pool.nodes()[0].answered(0, true)
		}
	})
}
