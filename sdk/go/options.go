package portcullis

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"
)

const (
	timeoutDefault        = 5 * time.Second
	maxDecisionAgeDefault = 5 * time.Second
	// A wide-area cluster recovers from one failure within 14.5 s, and one attempt may then still go to the failed node.
	removalTimeoutDefault = 20 * time.Second
)

// Options configures a [Client]. Only Endpoints is required.
type Options struct {
	// Endpoints are the nodes as `host:port`, nearest first. Each address of a DNS name is a node.
	Endpoints []string

	// Timeout limits a call, including its retries. The default is 5 s. A context can shorten it, but not extend it.
	Timeout time.Duration
	// RemovalTimeout replaces Timeout for a revocation, a deletion or another removal, once that has reached a node. It
	// cannot be shorter than Timeout. The default is 20 s if Timeout is 5 s, and otherwise Timeout.
	RemovalTimeout time.Duration
	// MaxDecisionAge is the longest time from sending a check to returning its decision. The default is 5 s.
	MaxDecisionAge time.Duration

	// CAFile enables TLS, and names the PEM file with the authorities of the nodes' certificates.
	CAFile string
	// CertificateFile and KeyFile name the PEM files of a client certificate.
	CertificateFile, KeyFile string
	// ServerName is verified in the nodes' certificates instead of each endpoint's host.
	ServerName string
	// TLS enables TLS with a configuration of your own. It excludes the four options above.
	TLS *tls.Config

	// APIKey is sent with every call. It requires TLS.
	APIKey string
	// Token returns the API key or JWT to send. It runs for every call, possibly concurrently, so it should cache. It
	// requires TLS, and excludes APIKey.
	Token func(context.Context) (string, error)

	// DialOptions are added to every connection, for example for tracing. Interceptors see each attempt. Transport
	// credentials always come from the options above.
	DialOptions []grpc.DialOption
}

func (o Options) withDefaults() (Options, error) {
	if o.Timeout < 0 || o.RemovalTimeout < 0 || o.MaxDecisionAge < 0 {
		return o, invalid("Timeout, RemovalTimeout and MaxDecisionAge cannot be negative")
	}
	o.Timeout = cmp.Or(o.Timeout, timeoutDefault)
	o.MaxDecisionAge = cmp.Or(o.MaxDecisionAge, maxDecisionAgeDefault)
	if o.Timeout == timeoutDefault {
		o.RemovalTimeout = cmp.Or(o.RemovalTimeout, removalTimeoutDefault)
	}
	o.RemovalTimeout = cmp.Or(o.RemovalTimeout, o.Timeout)
	if o.RemovalTimeout < o.Timeout {
		return o, invalid("RemovalTimeout is %v, which is shorter than the Timeout of %v", o.RemovalTimeout, o.Timeout)
	}
	o.DialOptions = slices.Clone(o.DialOptions)
	return o, nil
}

// tlsConfig returns nil for plaintext.
func (o Options) tlsConfig() (*tls.Config, error) {
	hasCertificate := o.CertificateFile != "" || o.KeyFile != ""
	needsCAFile := hasCertificate || o.ServerName != ""
	switch {
	case o.TLS != nil && (o.CAFile != "" || needsCAFile):
		return nil, invalid("TLS excludes CAFile, CertificateFile, KeyFile and ServerName")
	case o.TLS != nil:
		return o.TLS.Clone(), nil
	case o.CAFile == "" && needsCAFile:
		return nil, invalid("a client certificate or a server name needs TLS: set CAFile")
	case o.CAFile == "":
		return nil, nil
	}
	authorities, err := os.ReadFile(o.CAFile)
	if err != nil {
		return nil, invalid("cannot read CAFile: %w", err)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: x509.NewCertPool(), ServerName: o.ServerName}
	if !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, invalid("`%s` has no certificate in PEM format", o.CAFile)
	}
	if !hasCertificate {
		return config, nil
	}
	if o.CertificateFile == "" || o.KeyFile == "" {
		return nil, invalid("a client certificate needs both CertificateFile and KeyFile")
	}
	certificate, err := tls.LoadX509KeyPair(o.CertificateFile, o.KeyFile)
	if err != nil {
		return nil, invalid("invalid client certificate or private key: %w", err)
	}
	// With Certificates, Go would silently send none to a node that does not list its issuer.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }
	return config, nil
}

// tokenSource returns nil if there is no credential.
func (o Options) tokenSource(isSecure bool) (func(context.Context) (string, error), error) {
	switch {
	case o.APIKey == "" && o.Token == nil:
		return nil, nil
	case !isSecure:
		return nil, invalid("a credential is sent over TLS only: set CAFile")
	case o.APIKey == "":
		return o.Token, nil
	case o.Token != nil:
		return nil, invalid("set only one of APIKey and Token")
	case !isToken(o.APIKey):
		return nil, invalid("APIKey has characters that are not valid in a key, such as a trailing newline")
	}
	return func(context.Context) (string, error) { return o.APIKey, nil }, nil
}
