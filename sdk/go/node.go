package portcullis

import (
	"cmp"
	"crypto/tls"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

const (
	// Other nodes are preferred for avoidMin after a failure. The period doubles with each trial, up to avoidMax.
	avoidMin = 2 * time.Second
	avoidMax = 30 * time.Second
	// hedgeDelayMin is the shortest wait for a decision before a second node is asked.
	hedgeDelayMin = 20 * time.Millisecond
	// A node that forwarded a tenant's call is tried again after this time, because it may have joined the shard.
	forwardedFor        = 5 * time.Minute
	forwardedTenantsMax = 16_384
	// A few responses cannot be split into messages of gRPC's default limit.
	responseBytesMax = 256 << 20
)

// dialer creates connections, which connect on first use.
type dialer struct {
	tls   *tls.Config
	extra []grpc.DialOption
}

func (d dialer) dial(endpoint, address string) (*grpc.ClientConn, error) {
	transport, authority := insecure.NewCredentials(), endpoint
	if d.tls != nil {
		// grpc-go verifies the host of the authority.
		transport, authority = credentials.NewTLS(d.tls), cmp.Or(d.tls.ServerName, endpoint)
	}
	defaults := []grpc.DialOption{
		grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(responseBytesMax)),
		// grpc-go allows no interval below ten seconds.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second, PermitWithoutStream: true}),
		// A restarted node must be back in use before the next one stops. The default backoff grows to two minutes.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: pauseMax},
			MinConnectTimeout: 2 * time.Second,
		}),
	}
	// A retry by gRPC itself would hide from the client that a write may have been applied.
	fixed := []grpc.DialOption{grpc.WithTransportCredentials(transport), grpc.WithAuthority(authority), grpc.WithDisableRetry()}
	return grpc.NewClient("passthrough:///"+address, slices.Concat(defaults, d.extra, fixed)...)
}

// node is one node's connection, latency and recent failures.
type node struct {
	// endpoint is the configured `host:port`. It is also the address, unless the host has several.
	endpoint, address string
	connection        *grpc.ClientConn

	mu sync.Mutex
	// The moving averages for all calls and for decisions, which are much faster than writes. Both start at zero.
	latency, decisionLatency time.Duration
	// avoidPeriod is set from a failure to the next response.
	avoidPeriod  time.Duration
	avoidedUntil time.Time
	forwarded    map[string]time.Time
	// isUnreachable is set from a failure to connect to the next response.
	isUnreachable bool
}

// standing is what a node's earlier calls suggest about the next one.
type standing struct {
	isAvoided, forwards bool
	latency             time.Duration
}

func (n *node) standing(tenant string, now time.Time) standing {
	n.mu.Lock()
	defer n.mu.Unlock()
	return standing{isAvoided: now.Before(n.avoidedUntil), forwards: now.Before(n.forwarded[tenant]), latency: n.latency}
}

func (n *node) hedgeDelay() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return max(2*n.decisionLatency, hedgeDelayMin)
}

// attempted records the start of an attempt. If it is the trial of a node that had failed, other calls keep away meanwhile.
func (n *node) attempted(now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.avoidPeriod > 0 && !now.Before(n.avoidedUntil) {
		n.avoidPeriod = min(2*n.avoidPeriod, avoidMax)
		n.avoidedUntil = now.Add(n.avoidPeriod)
	}
}

func (n *node) answered(took time.Duration, isDecision bool) {
	average := func(old time.Duration) time.Duration { return (7*cmp.Or(old, took) + took) / 8 }
	n.mu.Lock()
	defer n.mu.Unlock()
	n.avoidPeriod, n.avoidedUntil, n.isUnreachable = 0, time.Time{}, false
	n.latency = average(n.latency)
	if isDecision {
		n.decisionLatency = average(n.decisionLatency)
	}
}

// refused records an error that any node would have returned.
func (n *node) refused() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.avoidPeriod, n.avoidedUntil, n.isUnreachable = 0, time.Time{}, false
}

func (n *node) failed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.avoidPeriod = cmp.Or(n.avoidPeriod, avoidMin)
	n.avoidedUntil = time.Now().Add(n.avoidPeriod)
}

// unreachable records a failure to connect, and reports whether it begins an outage.
func (n *node) unreachable() (isFirst bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	isFirst, n.isUnreachable = !n.isUnreachable, true
	return isFirst
}

// served records whether the node had to forward a tenant's call to another shard.
func (n *node) served(tenant string, isForwarded bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !isForwarded {
		delete(n.forwarded, tenant)
		return
	}
	if n.forwarded == nil || len(n.forwarded) >= forwardedTenantsMax {
		n.forwarded = map[string]time.Time{}
	}
	n.forwarded[tenant] = time.Now().Add(forwardedFor)
}
