// Package portcullistest gives each test its own tenant on a real node.
//
// It runs `portcullis dev` from the variable PORTCULLIS_BIN, or else from the path. The tests of a package share one node:
//
//	func TestMain(m *testing.M) { os.Exit(portcullistest.Run(m)) }
//
//	func TestSharing(t *testing.T) {
//		client := portcullistest.NewClient(t)
//	}
package portcullistest

import (
	"crypto/rand"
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
		shared.node, shared.err = start()
	}
	if shared.err != nil {
		tb.Fatal(shared.err)
	}
	return shared.node
}

// Start starts a node for one test, such as one that stops it. The node stops with the test at the latest.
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
	client, err := portcullis.New(portcullis.Options{Endpoints: []string{n.Endpoint}, Timeout: callTimeout, MaxDecisionAge: callTimeout})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { client.Close() })
	client = client.ForTenant(tenant)
	if _, err := pb.NewTenantsClient(client).CreateTenant(tb.Context(), &pb.CreateTenantRequest{Id: tenant}); err != nil {
		tb.Fatalf("cannot create a tenant: %v", err)
	}
	return client
}
