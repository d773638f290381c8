package portcullis

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
)

func TestInvalidOptionsAreRefused(t *testing.T) {
	token := func(context.Context) (string, error) { return "hunter2", nil }
	for _, c := range []struct {
		options Options
		message string
	}{
		{Options{Endpoints: []string{}}, "no endpoint"},
		{Options{Endpoints: []string{"localhost"}}, "not an endpoint"},
		{Options{Endpoints: []string{"http://localhost:1"}}, "not an endpoint"},
		{Options{Endpoints: []string{"localhost:1,localhost:2"}}, "not an endpoint"},
		{Options{Endpoints: []string{"localhost:1", "localhost:65536"}}, "not an endpoint"},
		{Options{Timeout: -1}, "negative"},
		{Options{RemovalTimeout: time.Second}, "shorter"},
		{Options{APIKey: "hunter2"}, "TLS only"},
		{Options{Token: token}, "TLS only"},
		{Options{KeyFile: "key"}, "needs TLS"},
		{Options{ServerName: "localhost"}, "needs TLS"},
		{Options{CAFile: "no-such-file"}, "cannot read"},
		{Options{CAFile: "go.mod"}, "no certificate"},
		{Options{TLS: &tls.Config{}, CAFile: "go.mod"}, "excludes"},
		{Options{TLS: &tls.Config{}, APIKey: "hunter2", Token: token}, "only one"},
		{Options{TLS: &tls.Config{}, APIKey: "hunter2\n"}, "newline"},
	} {
		if c.options.Endpoints == nil {
			c.options.Endpoints = []string{"localhost:1"}
		}
		_, err := New(c.options)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.message) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("expected %q, got %v", c.message, err)
		}
	}
}

func TestTheCredentialOfACallReplacesThatOfTheClient(t *testing.T) {
	client, err := New(Options{Endpoints: []string{"localhost:1"}, TLS: &tls.Config{}, APIKey: "service"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for expected, ctx := range map[string]context.Context{
		"Bearer service": t.Context(),
		"Bearer user":    metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer user"),
	} {
		outgoing, err := client.outgoingMetadata(ctx)
		if sent := strings.Join(outgoing.Get("authorization"), ","); err != nil || sent != expected {
			t.Errorf("sent %q instead of %q, with the error %v", sent, expected, err)
		}
	}
}
