package portcullis

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	// The interval between lookups of a name while the client is in use, and after a failure, since a node may have moved.
	resolveEvery        = 30 * time.Second
	resolveAfterFailure = time.Second
	// retireAfter is how long calls may continue on an address that its name no longer has.
	retireAfter = time.Minute
)

// pool holds the nodes behind a client's endpoints. Each address of a DNS name is a node.
type pool struct {
	dialer    dialer
	endpoints []string
	// lifetime ends when the client is closed.
	lifetime context.Context
	end      context.CancelFunc
	// resolved is closed when the first lookup of every name has ended.
	resolved chan struct{}

	mu sync.Mutex
	// current is replaced, never modified. It follows the order of the endpoints.
	current    []*node
	resolvedAt time.Time
}

func newPool(endpoints []string, dialer dialer) (*pool, error) {
	if len(endpoints) == 0 {
		return nil, invalid("there is no endpoint: give at least one `host:port`")
	}
	p := &pool{dialer: dialer, resolved: make(chan struct{})}
	p.lifetime, p.end = context.WithCancel(context.Background())
	for _, endpoint := range endpoints {
		if slices.Contains(p.endpoints, endpoint) {
			continue
		}
		if !isEndpoint(endpoint) {
			p.close()
			return nil, invalid("`%s` is not an endpoint: give `host:port`", endpoint)
		}
		n, err := p.newNode(endpoint, endpoint)
		if err != nil {
			p.close()
			return nil, invalid("cannot use the endpoint `%s`: %w", endpoint, err)
		}
		p.endpoints, p.current = append(p.endpoints, endpoint), append(p.current, n)
	}
	return p, nil
}

func isEndpoint(text string) bool {
	host, port, err := net.SplitHostPort(text)
	if err != nil || host == "" || strings.ContainsAny(host, " \t\n,/?#@") {
		return false
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}

func (p *pool) newNode(endpoint, address string) (*node, error) {
	connection, err := p.dialer.dial(endpoint, address)
	if err != nil {
		return nil, err
	}
	return &node{endpoint: endpoint, address: address, connection: connection}, nil
}

// nodes returns at least one node.
func (p *pool) nodes() []*node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current
}

func (p *pool) close() {
	p.end()
	for _, n := range p.nodes() {
		n.connection.Close()
	}
}

// interruption returns an error if the client is closed or the context has ended.
func (p *pool) interruption(ctx context.Context) *Error {
	if p.lifetime.Err() != nil {
		return &Error{Code: codes.Canceled, Message: ErrClosed.Error(), cause: ErrClosed}
	}
	if err := ctx.Err(); err != nil {
		return interrupted(err)
	}
	// A node can report the deadline just before the context's timer fires.
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return interrupted(context.DeadlineExceeded)
	}
	return nil
}

func (p *pool) failed(n *node) {
	n.failed()
	p.resolveIfOlder(resolveAfterFailure)
}

// reportUnreachable logs the start of an outage, which failover would hide. With one node, the call's error reports it.
func (p *pool) reportUnreachable(n *node, cause string) {
	if n.unreachable() && len(p.nodes()) > 1 {
		slog.Warn("cannot reach a Portcullis node", "address", n.address, "cause", cause)
	}
}

// resolve starts the lookups that are due, and waits only for the first ones. Until then, a name is one node.
func (p *pool) resolve(ctx context.Context, patience time.Duration) {
	p.resolveIfOlder(resolveEvery)
	select {
	case <-p.resolved:
	case <-ctx.Done():
	case <-time.After(patience):
	}
}

func (p *pool) resolveIfOlder(age time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isFirst := p.resolvedAt.IsZero()
	if !isFirst && time.Since(p.resolvedAt) < age {
		return
	}
	p.resolvedAt = time.Now()
	var lookups sync.WaitGroup
	for _, endpoint := range p.endpoints {
		if _, err := netip.ParseAddrPort(endpoint); err == nil {
			continue
		}
		lookups.Go(func() {
			host, _, _ := net.SplitHostPort(endpoint)
			// A failed lookup keeps the known addresses. Without any, connecting reports the error.
			if ips, err := net.DefaultResolver.LookupNetIP(p.lifetime, "ip", host); err == nil {
				p.setAddresses(endpoint, addressesOf(endpoint, ips))
			}
		})
	}
	if isFirst {
		go func() {
			lookups.Wait()
			close(p.resolved)
		}()
	}
}

// addressesOf returns an address for each node of a name.
func addressesOf(endpoint string, ips []netip.Addr) []string {
	_, port, _ := net.SplitHostPort(endpoint)
	var addresses []string
	ipv4 := 0
	for _, ip := range ips {
		if address := net.JoinHostPort(ip.Unmap().String(), port); !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
			if ip.Unmap().Is4() {
				ipv4++
			}
		}
	}
	// One IPv4 and one IPv6 address, as `localhost` has, are the same host.
	if ipv4 <= 1 && len(addresses)-ipv4 <= 1 {
		return []string{endpoint}
	}
	return addresses
}

// setAddresses replaces the nodes of one endpoint. Those whose address remains keep their connection.
func (p *pool) setAddresses(endpoint string, addresses []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lifetime.Err() != nil {
		return
	}
	first := slices.IndexFunc(p.current, func(n *node) bool { return n.endpoint == endpoint })
	end := first
	for end < len(p.current) && p.current[end].endpoint == endpoint {
		end++
	}
	known := p.current[first:end]
	var nodes []*node
	for _, address := range addresses {
		if at := slices.IndexFunc(known, func(n *node) bool { return n.address == address }); at >= 0 {
			nodes = append(nodes, known[at])
		} else if n, err := p.newNode(endpoint, address); err == nil {
			nodes = append(nodes, n)
		}
	}
	// An address can be unusable, such as one with an IPv6 zone.
	if len(nodes) == 0 {
		return
	}
	for _, n := range known {
		if !slices.Contains(nodes, n) {
			go p.retire(n)
		}
	}
	p.current = slices.Concat(p.current[:first], nodes, p.current[end:])
}

func (p *pool) retire(n *node) {
	select {
	case <-time.After(retireAfter):
	case <-p.lifetime.Done():
	}
	n.connection.Close()
}
