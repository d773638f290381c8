package portcullis

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"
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
