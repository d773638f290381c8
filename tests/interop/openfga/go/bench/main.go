// Command bench loads a dataset into a server of OpenFGA's API, or measures its checks or lists, and prints JSON.
// Every answer is compared with the one that follows from the dataset, so all servers that pass agree.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/language/pkg/go/transformer"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
)

var (
	addresses = flag.String("addresses", "", "gRPC addresses, separated by commas")
	storeID   = flag.String("store", "", "store that `load` created")
	modelID   = flag.String("model", "", "model that `load` created")
	duration  = flag.Duration("duration", 10*time.Second, "length of a measurement")
	clients   = flag.Int("connections", 1, "connections, spread over the addresses")
	inFlight  = flag.Int("in-flight", 1, "open calls on each connection")
)

const consistency = openfgav1.ConsistencyPreference_HIGHER_CONSISTENCY

func main() {
	flag.Parse()
	nodes, data := strings.Split(*addresses, ","), newDataset()
	var result map[string]any
	switch flag.Arg(0) {
	case "load":
		result = load(nodes[0], data)
	case "checks":
		result = measure(nodes, openfgav1.OpenFGAService_Check_FullMethodName, checkCalls(data))
	case "lists":
		calls, objects := listCalls(data)
		result = measure(nodes, openfgav1.OpenFGAService_ListObjects_FullMethodName, calls)
		result["objects"] = objects / len(calls)
	default:
		log.Fatal("usage: bench [FLAGS] load|checks|lists")
	}
	exitOn(json.NewEncoder(os.Stdout).Encode(result))
}

func load(address string, data *dataset) map[string]any {
	ctx := context.Background()
	client := openfgav1.NewOpenFGAServiceClient(must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))))
	store := must(client.CreateStore(ctx, &openfgav1.CreateStoreRequest{Name: "bench"})).GetId()
	parsed := transformer.MustTransformDSLToProto(model)
	written := must(client.WriteAuthorizationModel(ctx, &openfgav1.WriteAuthorizationModelRequest{
		StoreId: store, SchemaVersion: parsed.GetSchemaVersion(), TypeDefinitions: parsed.GetTypeDefinitions(),
	}))
	var writers errgroup.Group
	writers.SetLimit(4)
	for chunk := range slices.Chunk(data.tuples, 100) {
		writers.Go(func() error {
			_, err := client.Write(ctx, &openfgav1.WriteRequest{StoreId: store, Writes: &openfgav1.WriteRequestWrites{TupleKeys: chunk}})
			return err
		})
	}
	exitOn(writers.Wait())
	return map[string]any{"store": store, "model": written.GetAuthorizationModelId(), "tuples": len(data.tuples)}
}

func checkCalls(data *dataset) (calls []call) {
	for _, check := range data.checks() {
		request := &openfgav1.CheckRequest{
			StoreId: *storeID, AuthorizationModelId: *modelID, Consistency: consistency,
			TupleKey: &openfgav1.CheckRequestTupleKey{User: check.user, Relation: "viewer", Object: check.document},
		}
		calls = append(calls, call{withPrefix(must(proto.Marshal(request))), func(encoded []byte) error {
			var response openfgav1.CheckResponse
			if err := proto.Unmarshal(encoded, &response); err != nil || response.GetAllowed() == check.allowed {
				return err
			}
			return fmt.Errorf("wrong decision: expected %+v", check)
		}})
	}
	return calls
}

func listCalls(data *dataset) (calls []call, objects int) {
	for index := 0; index < users; index += 23 {
		user := name("user:", index)
		expected := data.visible(user)
		objects += len(expected)
		request := &openfgav1.ListObjectsRequest{
			StoreId: *storeID, AuthorizationModelId: *modelID, Consistency: consistency,
			User: user, Relation: "viewer", Type: "document",
		}
		calls = append(calls, call{withPrefix(must(proto.Marshal(request))), func(encoded []byte) error {
			var response openfgav1.ListObjectsResponse
			if err := proto.Unmarshal(encoded, &response); err != nil {
				return err
			}
			if slices.Sort(response.Objects); !slices.Equal(response.Objects, expected) {
				return fmt.Errorf("wrong list for %s: %d documents, expected %d", user, len(response.Objects), len(expected))
			}
			return nil
		}})
	}
	return calls, objects
}

func measure(nodes []string, method string, calls []call) map[string]any {
	var sent atomic.Uint64
	next := func() call { return calls[sent.Add(1)%uint64(len(calls))] }
	var connections []*connection
	for index := range *clients {
		connections = append(connections, must(dial(nodes[index%len(nodes)], method)))
	}
	var running errgroup.Group
	started, cpuBefore := time.Now(), cpuTime()
	for _, connection := range connections {
		running.Go(func() error { return connection.run(next, *inFlight, started.Add(*duration)) })
	}
	exitOn(running.Wait())
	elapsed, cpu := time.Since(started), cpuTime()-cpuBefore
	var latencies []time.Duration
	for _, connection := range connections {
		latencies = append(latencies, connection.latencies...)
	}
	slices.Sort(latencies)
	return map[string]any{
		"calls":           len(latencies),
		"per_s":           float64(len(latencies)) / elapsed.Seconds(),
		"median_s":        latencies[len(latencies)/2].Seconds(),
		"p99_s":           latencies[len(latencies)*99/100].Seconds(),
		"generator_cpu_s": cpu.Seconds(),
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	exitOn(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func must[T any](value T, err error) T {
	exitOn(err)
	return value
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
