package portcullis

// This file runs one call as a series of attempts on different nodes.
//
// After a failure, the next attempt goes at once to a node that the call has not tried, and backoff begins only when it
// has tried all. A decision is also hedged: if its node is slow, a second attempt runs beside the first, and the first
// response wins. A removal that has reached a node gets a later deadline, but no longer attempts.

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

const (
	// The backoff doubles from pauseMin to pauseMax, and half of it is random.
	pauseMin = 10 * time.Millisecond
	pauseMax = 500 * time.Millisecond
	// An attempt gets the remaining time divided by attemptShare, so that a hung node leaves time for another.
	attemptShare = 2
	// An attempt needs the timeout divided by lastAttemptShare. A shorter one would time out and hide the previous error.
	lastAttemptShare = 10
	// The first lookup of a name may take the timeout divided by resolveShare.
	resolveShare = 4
	// An attempt that used up its time counts as this many, so that nodes that fail quickly are retried first.
	timeoutWeight = 4
	// hedgeCost decisions earn one hedge, and hedgeBurst hedges can be saved up.
	hedgeCost  = 10
	hedgeBurst = 100
)

const (
	clusterHeader   = "portcullis-cluster"
	leaderHeader    = "portcullis-leader"
	forwardedHeader = "portcullis-forwarded"
)

// sender makes one attempt. The context has the attempt's deadline and metadata.
type sender func(context.Context, *node) reply

// reply is how an attempt ended.
type reply struct {
	value           any
	err             *Error
	header, trailer metadata.MD
	// peer has no address if the request was never sent.
	peer peer.Peer
}

// get reads response metadata. gRPC reports that of an immediate error as the trailer.
func (r reply) get(key string) string {
	if values := slices.Concat(r.header[key], r.trailer[key]); len(values) > 0 {
		return values[0]
	}
	return ""
}

type attempt struct {
	node  *node
	began time.Time
	sent  clockReading
	share time.Duration
	reply
}

// hedgeBudget limits hedges to a share of the decisions, so that they cannot double the load on a slow cluster.
type hedgeBudget struct {
	mu   sync.Mutex
	debt int
}

func (b *hedgeBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.debt = max(b.debt-1, 0)
}

func (b *hedgeBudget) spend() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.debt+hedgeCost > hedgeCost*hedgeBurst {
		return false
	}
	b.debt += hedgeCost
	return true
}

// call is the progress of one call.
type call struct {
	client *Client
	policy policy
	tenant string

	timeout                          time.Duration
	began, deadline, removalDeadline time.Time
	// next is when an attempt is due, or zero if none is scheduled.
	next  time.Time
	pause time.Duration
	// running has at most two nodes, earliest first.
	running  []*node
	failures map[*node]int
	// leader is the address that the last error named.
	leader string
	// mayBeApplied is set once an attempt of a write has ended without showing that it changed nothing.
	mayBeApplied bool
}

// run attempts a call until it succeeds, fails for good or times out, and returns the last attempt if a node answered it.
func (c *Client) run(ctx context.Context, policy policy, tenant string, send sender) (*attempt, error) {
	if c.lacksTenant {
		return nil, invalid("ForTenant got an empty name: give the tenant's ID")
	}
	call := c.newCall(ctx, policy, tenant)
	outgoing, err := c.outgoingMetadata(ctx)
	if err != nil {
		return nil, err
	}
	if err := requireSmall(outgoing); err != nil {
		return nil, err
	}
	c.pool.resolve(ctx, call.timeout/resolveShare)
	last, failure := call.run(ctx, outgoing, send)
	switch {
	case failure == nil:
		return last, nil
	case call.mayBeApplied:
		return last, afterUncertainAttempt(failure)
	default:
		return last, failure
	}
}

func (c *Client) newCall(ctx context.Context, policy policy, tenant string) *call {
	if policy.isDecision {
		c.hedges.earn()
	}
	now, timeout, removalTimeout := time.Now(), c.timeout, c.removalTimeout
	// Attempts share the caller's time, so that a short deadline still leaves room for a second node.
	if deadline, ok := ctx.Deadline(); ok {
		timeout, removalTimeout = min(timeout, deadline.Sub(now)), min(removalTimeout, deadline.Sub(now))
	}
	return &call{
		client: c, policy: policy, tenant: tenant,
		timeout: timeout, began: now, deadline: now.Add(timeout), removalDeadline: now.Add(removalTimeout),
		next: now, pause: pauseMin, failures: map[*node]int{},
	}
}

func (c *call) run(ctx context.Context, outgoing metadata.MD, send sender) (*attempt, *Error) {
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	// The buffer lets an abandoned attempt end.
	ended := make(chan *attempt, 2)
	for {
		// A running attempt ends with the context, and must be seen, since it may have applied a write.
		var done <-chan struct{}
		if len(c.running) == 0 {
			if err := c.client.pool.interruption(ctx); err != nil {
				return nil, err
			}
		}
		if a := c.startIfDue(); a != nil {
			go func() {
				a.reply = c.send(ctx, a, outgoing, send)
				ended <- a
			}()
		}
		if len(c.running) == 0 {
			done = ctx.Done()
		}
		var due <-chan time.Time
		if !c.next.IsZero() {
			due = time.After(time.Until(c.next))
		}
		select {
		case <-done:
		case <-due:
		case a := <-ended:
			if isOver, err := c.finish(ctx, a); isOver {
				return a, err
			}
		}
	}
}

func (c *call) send(ctx context.Context, a *attempt, outgoing metadata.MD, send sender) reply {
	if len(c.client.pool.nodes()) > 1 {
		outgoing = outgoing.Copy()
		outgoing.Set(clusterHeader, c.client.identity.expected())
	}
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, outgoing), a.share)
	defer cancel()
	r := send(ctx, a.node)
	if r.err != nil && r.err.Reason == "" && r.err.isRetryable() && ctx.Err() != nil {
		message := fmt.Sprintf("`%s` did not answer within %v", a.node.address, a.share.Round(time.Millisecond))
		r.err = &Error{Code: codes.DeadlineExceeded, Message: message}
	}
	return r
}

func (c *call) startIfDue() *attempt {
	now := time.Now()
	if c.next.IsZero() || now.Before(c.next) {
		return nil
	}
	c.next = time.Time{}
	nodes := c.client.pool.nodes()
	n := c.choose(nodes, now)
	switch {
	case n == nil:
		return nil
	case len(c.running) == 0:
		if c.policy.isDecision && len(nodes) > 1 {
			c.next = now.Add(n.hedgeDelay())
		}
	case c.isTooLate(now):
		return nil
	case !c.client.hedges.spend():
		c.next = now.Add(hedgeDelayMin)
		return nil
	}
	n.attempted(now)
	c.running = append(c.running, n)
	share := min(c.deadline.Sub(now), c.timeout)
	if len(nodes) > 1 {
		share /= attemptShare
	}
	return &attempt{node: n, began: now, sent: readClocks(), share: share}
}

// choose prefers the idle nodes that failed least in this call, then those not avoided, then those that do not forward the
// tenant's calls, then the leader, then the nearest.
func (c *call) choose(nodes []*node, now time.Time) *node {
	var best *node
	var bestRank [5]int64
	for _, n := range nodes {
		s := n.standing(c.tenant, now)
		rank := [...]int64{int64(c.failures[n]), bit(s.isAvoided), bit(s.forwards), bit(n.address != c.leader), int64(s.latency)}
		if !slices.Contains(c.running, n) && (best == nil || slices.Compare(rank[:], bestRank[:]) < 0) {
			best, bestRank = n, rank
		}
	}
	return best
}

func bit(isSet bool) int64 {
	if isSet {
		return 1
	}
	return 0
}

// finish records the end of an attempt, and reports whether the call ends too.
func (c *call) finish(ctx context.Context, a *attempt) (isOver bool, err *Error) {
	pool := c.client.pool
	position := slices.Index(c.running, a.node)
	c.running = slices.Delete(c.running, position, position+1)
	c.client.identity.observe(pool.nodes(), a.node, a.get(clusterHeader))
	if c.policy.isWrite && a.err != nil && !changedNothing(a.reply) {
		c.mayBeApplied = true
	}
	switch {
	case a.err == nil:
		a.node.served(c.tenant, a.get(forwardedHeader) != "")
		a.node.answered(time.Since(a.began), c.policy.isDecision)
	case c.policy.retries(a.err) || a.err.Reason == reasonClusterMismatch:
		// The caller's cancellation says nothing about the node.
		if err := pool.interruption(ctx); err != nil {
			return true, err
		}
		err := c.retry(a)
		return err != nil, err
	case a.err.Code == codes.ResourceExhausted && len(c.running) > 0:
		// The extra attempt may be what exceeded the limit, so the other one decides.
		return false, nil
	default:
		a.node.refused()
	}
	for _, overtaken := range c.running[:position] {
		pool.failed(overtaken)
	}
	return true, a.err
}

// retry schedules the next attempt, or returns the call's error if there can be none and none is running.
func (c *call) retry(failed *attempt) *Error {
	c.client.pool.failed(failed.node)
	if failed.peer.Addr == nil && failed.err.Reason == "" && failed.err.Code == codes.Unavailable {
		c.client.pool.reportUnreachable(failed.node, failed.err.Message)
	}
	if c.mayBeApplied && c.policy.isUnrepeatable {
		return failed.err
	}
	// A wrong address or a wrong TLS setting is reported at the usual timeout.
	if c.policy.isRemoval && failed.peer.Addr != nil && failed.err.Reason != reasonClusterMismatch {
		c.deadline = c.removalDeadline
	}
	at := time.Now()
	if at.Sub(failed.began) >= failed.share/2 {
		c.failures[failed.node] += timeoutWeight
	} else {
		c.failures[failed.node]++
	}
	c.leader = failed.get(leaderHeader)
	if n := c.choose(c.client.pool.nodes(), at); n == nil || c.failures[n] > 0 {
		at = at.Add(c.pause/2 + rand.N(c.pause/2))
		c.pause = min(2*c.pause, pauseMax)
	}
	if !c.isTooLate(at) {
		c.next = at
		return nil
	}
	c.next = time.Time{}
	if len(c.running) > 0 {
		return nil
	}
	return c.gaveUp(failed.err)
}

func (c *call) isTooLate(at time.Time) bool {
	return !at.Add(c.timeout / lastAttemptShare).Before(c.deadline)
}

func (c *call) gaveUp(last *Error) *Error {
	// A mismatch means that the client's own cluster is not responding.
	if last.Reason != "" && last.Reason != reasonClusterMismatch {
		return last
	}
	return &Error{Code: codes.Unavailable, Message: fmt.Sprintf("no node could be reached at %s within %v: %s",
		strings.Join(c.client.pool.endpoints, ","), c.deadline.Sub(c.began).Round(time.Millisecond),
		cmp.Or(c.client.identity.conflict(), last.Message))}
}
