package oteltest

import (
	"bytes"
	"net"
	"path"
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/portcullistest"
)

const timeout = time.Minute

// parentField is the tag and the length of `parent_span_id` in an OTLP span.
var parentField = []byte{0x22, 0x08}

func TestTheTraceOfEachKindOfCallContinuesInTheNode(t *testing.T) {
	exports, spans := startCollector(t), tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	handler := otelgrpc.NewClientHandler(otelgrpc.WithTracerProvider(provider), otelgrpc.WithPropagators(propagation.TraceContext{}))
	client, err := portcullis.New(portcullis.Options{
		Endpoints:   []string{portcullistest.Start(t).Endpoint},
		Timeout:     timeout,
		DialOptions: []grpc.DialOption{grpc.WithStatsHandler(handler)},
	})
	check(t, err)
	defer client.Close()

	ctx, root := provider.Tracer("test").Start(t.Context(), "request")
	check(t, client.WriteSchema(ctx, "definition user {} definition document { relation viewer: user permission view = viewer }"))
	_, err = client.IsAllowed(ctx, "user:ann", "view", "document:plan")
	check(t, err)
	_, err = client.PermittedIDs(ctx, portcullis.ResourceLookup{Subject: "user:ann", Permission: "view", ResourceType: "document"}, 1)
	check(t, err)
	for _, err := range client.Watch(ctx, portcullis.Watch{}) {
		check(t, err)
		break
	}

	var methods []string
	var exported []byte
	for _, span := range spans.Started()[1:] {
		methods = append(methods, path.Base(span.Name()))
		if !span.Parent().Equal(root.SpanContext()) {
			t.Errorf("%s is not a child of the caller's span", span.Name())
		}
		for id := span.SpanContext().SpanID(); !bytes.Contains(exported, slices.Concat(parentField, id[:])); {
			select {
			case export := <-exports:
				exported = append(exported, export...)
			case <-time.After(timeout):
				t.Fatalf("the node exported no child of %s", span.Name())
			}
		}
	}
	if !slices.Equal(methods, []string{"WriteSchema", "Check", "ListResources", "WatchInParts"}) {
		t.Errorf("the spans are %v", methods)
	}
}

// startCollector returns the encoded exports of the nodes that the test starts.
func startCollector(t *testing.T) <-chan []byte {
	exports := make(chan []byte, 1_000)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var request emptypb.Empty
		if err := stream.RecvMsg(&request); err != nil {
			return err
		}
		exports <- request.ProtoReflect().GetUnknown()
		return stream.SendMsg(&emptypb.Empty{})
	}))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://"+listener.Addr().String())
	return exports
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
