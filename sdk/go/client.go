// Package portcullis is the client for Portcullis, a strongly consistent authorization store.
//
// A [Client] fails over between the nodes of a cluster, hedges slow checks, and repeats writes under idempotency keys. It
// has methods for the common calls, and serves as the connection of the stubs in [portcullisv1] for all others.
//
// Treat every error of a check as a denial, and do not cache an allow.
package portcullis

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
)

// Client calls a cluster. It is safe for concurrent use, and an application needs only one.
type Client struct {
	pool           *pool
	hedges         *hedgeBudget
	identity       *clusterIdentity
	tenant         string
	lacksTenant    bool
	actingFor      *Ref
	timeout        time.Duration
	removalTimeout time.Duration
	maxDecisionAge time.Duration
	isSecure       bool
	token          func(context.Context) (string, error)
}

// New returns a client, or an error that matches [ErrInvalid]. Connections are opened on first use, so an unreachable
// node fails the first call instead. Its tenant is the API key's default one, or else `default`: see [Client.ForTenant].
func New(options Options) (*Client, error) {
	options, err := options.withDefaults()
	if err != nil {
		return nil, err
	}
	config, err := options.tlsConfig()
	if err != nil {
		return nil, err
	}
	token, err := options.tokenSource(config != nil)
	if err != nil {
		return nil, err
	}
	pool, err := newPool(options.Endpoints, dialer{tls: config, extra: options.DialOptions})
	if err != nil {
		return nil, err
	}
	return &Client{
		pool:           pool,
		hedges:         &hedgeBudget{},
		identity:       &clusterIdentity{},
		timeout:        options.Timeout,
		removalTimeout: options.RemovalTimeout,
		maxDecisionAge: options.MaxDecisionAge,
		isSecure:       config != nil,
		token:          token,
	}, nil
}

// ForTenant returns a client for another tenant that shares this client's connections. If the name is empty, its
// calls fail with [ErrInvalid], so that a missing name cannot select the default tenant.
func (c *Client) ForTenant(tenant string) *Client {
	other := *c
	other.tenant, other.lacksTenant = tenant, tenant == ""
	return &other
}

// ActingFor returns a client whose calls have that subject's identity and rights. It needs the right `impersonate`. If the
// subject is empty, its calls fail with [ErrInvalid].
func (c *Client) ActingFor(subject Ref) *Client {
	other := *c
	other.actingFor = &subject
	return &other
}

// Tenant returns the tenant of calls that name none.
func (c *Client) Tenant() string {
	return c.tenant
}

// tenantFor returns the tenant for a method's requests that name none. In the audit log, a tenant would be a filter.
func (c *Client) tenantFor(method string) string {
	if strings.HasPrefix(method, "/portcullis.v1.Audit/") {
		return ""
	}
	return c.tenant
}

// Close ends all calls and connections, including those of the clients that share them.
func (c *Client) Close() error {
	c.pool.close()
	return nil
}

// outgoingMetadata returns the caller's metadata with the client's credential, unless it has its own.
func (c *Client) outgoingMetadata(ctx context.Context) (metadata.MD, error) {
	outgoing, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		outgoing = metadata.MD{}
	}
	if c.actingFor != nil {
		if !isToken(string(*c.actingFor)) {
			return nil, invalid("cannot act for `%s`: build the subject with Object", *c.actingFor)
		}
		outgoing.Set("portcullis-as", string(*c.actingFor))
	}
	hasCredential := len(outgoing.Get("authorization")) > 0
	if hasCredential && !c.isSecure {
		return nil, invalid("the context has `authorization` metadata, which is sent over TLS only: set CAFile")
	}
	if hasCredential || c.token == nil {
		return outgoing, nil
	}
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	token, err := c.token(limited)
	if err != nil {
		return nil, &Error{Code: codes.Unauthenticated, Message: "cannot get a token: " + err.Error(), cause: err}
	}
	if !isToken(token) {
		return nil, invalid("the token is empty or has characters that are not valid in one")
	}
	outgoing.Set("authorization", "Bearer "+token)
	return outgoing, nil
}

func isToken(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}
