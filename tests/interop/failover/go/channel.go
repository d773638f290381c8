package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	_ "google.golang.org/grpc/health" // Without this import, healthCheckConfig has no effect.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/protobuf/proto"

	pb "portcullis/v1"
)

// connect returns a channel that fails over between the nodes at the given host:port endpoints.
// The options must include transport credentials.
func connect(endpoints []string, serviceConfig []byte, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, endpoint := range endpoints {
		host, _, err := net.SplitHostPort(endpoint)
		if err != nil {
			return nil, err
		}
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint, ServerName: host})
	}
	nodes := manual.NewBuilderWithScheme("portcullis")
	nodes.InitialState(state)
	keys, err := idempotencyKeys(serviceConfig)
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("portcullis:///cluster", append(options,
		grpc.WithResolvers(nodes),
		grpc.WithDefaultServiceConfig(string(serviceConfig)),
		grpc.WithChainUnaryInterceptor(keys),
		// Pings detect a node that hangs. grpc-go allows no interval below ten seconds.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: time.Second, PermitWithoutStream: true}),
		// A restarted node must be back in use before the next one stops. The default backoff grows to two minutes.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
			MinConnectTimeout: 5 * time.Second,
		}),
	)...)
}

// idempotencyKeys adds a key to each write that the service config retries. Without one, a retry could apply the write twice.
func idempotencyKeys(serviceConfig []byte) (grpc.UnaryClientInterceptor, error) {
	var config struct {
		MethodConfig []struct {
			Name []struct{ Service, Method string }
		}
	}
	if err := json.Unmarshal(serviceConfig, &config); err != nil {
		return nil, fmt.Errorf("invalid service config: %w", err)
	}
	retried := map[string]bool{}
	for _, methods := range config.MethodConfig {
		for _, name := range methods.Name {
			retried["/"+name.Service+"/"+name.Method] = true
		}
	}
	return func(ctx context.Context, method string, request, reply any, channel *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		write, isWrite := request.(interface{ GetOptions() *pb.WriteOptions })
		if isWrite && retried[method] && write.GetOptions().GetIdempotencyKey() == "" {
			// The caller may reuse its message for another write, which needs another key.
			keyed := proto.Clone(request.(proto.Message)).ProtoReflect()
			field := keyed.Descriptor().Fields().ByName("options")
			keyed.Mutable(field).Message().Interface().(*pb.WriteOptions).IdempotencyKey = rand.Text()
			request = keyed.Interface()
		}
		return invoke(ctx, method, request, reply, channel, options...)
	}, nil
}
