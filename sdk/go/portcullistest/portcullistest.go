// Package portcullistest gives each test its own tenant on a real node.
//
// It runs `portcullis dev` from the variable PORTCULLIS_BIN, or else from the path. The tests of a package share one node:
//
//	func TestMain(m *testing.M) { os.Exit(portcullistest.Run(m)) }
//
//	func TestSharing(t *testing.T) {
//		client := portcullistest.NewClient(t)
//	}
//
// If PORTCULLIS_TEST_ENDPOINT is set, they share the node that is running there, and each tenant is deleted after its test.
// The client then uses PORTCULLIS_CA_FILE, and PORTCULLIS_API_KEY or PORTCULLIS_API_KEY_FILE.
package portcullistest

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"portcullis.invalid/portcullis"
	pb "portcullis.invalid/portcullis/portcullisv1"
)

// callTimeout replaces the usual limits of a call, which a busy test machine can exceed.
const callTimeout = 30 * time.Second

var shared struct {
	sync.Mutex
	isRunning bool
	node      *Node
	err       error
}

// Run runs a package's tests, stops the node if they used it, and returns the exit code. Call it from TestMain.
func Run(m *testing.M) int {
	shared.isRunning = true
	defer func() {
		shared.Lock()
		defer shared.Unlock()
		if shared.node != nil {
			shared.node.Stop()
		}
	}()
	return m.Run()
}

// NewClient returns a client for a new, empty tenant on the shared node. Tests may run in parallel.
func NewClient(tb testing.TB) *portcullis.Client {
	tb.Helper()
	return Shared(tb).NewClient(tb)
}

// Shared returns the node that a package's tests share, and starts it on first use. It requires [Run].
func Shared(tb testing.TB) *Node {
	tb.Helper()
	shared.Lock()
	defer shared.Unlock()
	if !shared.isRunning {
		tb.Fatal("nothing would stop the shared node: add `func TestMain(m *testing.M) { os.Exit(portcullistest.Run(m)) }`")
	}
	if shared.node == nil && shared.err == nil {
		shared.node, shared.err = attachOrStart()
	}
	if shared.err != nil {
		tb.Fatal(shared.err)
	}
	return shared.node
}

// Start starts a node for one test, such as one that stops it. The node stops with the test at the latest.
// It ignores PORTCULLIS_TEST_ENDPOINT.
func Start(tb testing.TB) *Node {
	tb.Helper()
	node, err := start()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(node.Stop)
	return node
}

// NewClient returns a client for a new, empty tenant on this node. The client is closed when the test ends.
func (n *Node) NewClient(tb testing.TB) *portcullis.Client {
	tb.Helper()
	tenant := "test-" + strings.ToLower(rand.Text())
	// The test may close its client, so the tenant is managed through another.
	tenants := pb.NewTenantsClient(n.connect(tb))
	if _, err := tenants.CreateTenant(tb.Context(), &pb.CreateTenantRequest{Id: tenant}); err != nil {
		tb.Fatalf("cannot create a tenant: %v", err)
	}
	// A node that this package started may have been stopped by the test, and its data is deleted anyway.
	if n.dev == nil {
		tb.Cleanup(func() {
			// The test's context has ended by now.
			_, err := tenants.DeleteTenant(context.Background(), &pb.DeleteTenantRequest{Id: tenant})
			if err != nil && !errors.Is(err, portcullis.ErrNotFound) {
				tb.Errorf("cannot delete the tenant %s: %v", tenant, err)
			}
		})
	}
	return n.connect(tb).ForTenant(tenant)
}

func (n *Node) connect(tb testing.TB) *portcullis.Client {
	tb.Helper()
	client, err := portcullis.New(portcullis.Options{
		Endpoints: strings.Split(n.Endpoint, ","), CAFile: n.caFile, APIKey: n.apiKey,
		Timeout: callTimeout, MaxDecisionAge: callTimeout,
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { client.Close() })
	return client
}
