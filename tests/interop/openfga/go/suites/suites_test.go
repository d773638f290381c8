// Package suites runs OpenFGA's own test packages against the gRPC addresses in OPENFGA_ADDRESSES.
package suites

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/openfga/assets"
	"github.com/openfga/openfga/tests/check"
	"github.com/openfga/openfga/tests/listobjects"
	"github.com/openfga/openfga/tests/listusers"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"sigs.k8s.io/yaml"
)

var client openfgav1.OpenFGAServiceClient

func TestCheck(t *testing.T)             { check.RunAllTests(t, client) }
func TestListObjects(t *testing.T)       { listobjects.RunAllTests(t, client) }
func TestListUsers(t *testing.T)         { listusers.RunAllTests(t, client) }
func TestCheckMatrix(t *testing.T)       { check.RunMatrixTests(t, "remote", "none", client) }
func TestListObjectsMatrix(t *testing.T) { listobjects.RunMatrixTests(t, "remote", "none", client) }

func TestMain(m *testing.M) {
	flag.Parse()
	cluster := &roundRobin{}
	for address := range strings.SplitSeq(os.Getenv("OPENFGA_ADDRESSES"), ",") {
		if address == "" {
			log.Fatal("set OPENFGA_ADDRESSES to HOST:PORT,...")
		}
		node, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			log.Fatal(err)
		}
		cluster.nodes = append(cluster.nodes, node)
	}
	client = openfgav1.NewOpenFGAServiceClient(cluster)

	skipped, total := inlineExpressionTests()
	fmt.Printf("excluded: %d of the %d YAML tests, whose models have inline expressions\n", len(skipped), total)
	// The YAML tests are at the fourth level, and each runs again with contextual tuples.
	pattern := "^Test/^RunAll/./^(" + strings.Join(skipped, "|") + ")(_ctxTuples)?$"
	if err := flag.Set("test.skip", pattern); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

// inlineExpressionTests returns patterns for the names of the tests that use the experimental `$expression`.
func inlineExpressionTests() (patterns []string, total int) {
	type stage struct{ Model string }
	for _, name := range []string{"tests/consolidated_1_1_tests.yaml", "tests/abac_tests.yaml"} {
		var file struct {
			Tests []struct {
				Name   string
				Stages []stage
			}
		}
		text, err := assets.EmbedTests.ReadFile(name)
		if err == nil {
			err = yaml.Unmarshal(text, &file)
		}
		if err != nil {
			log.Fatal(err)
		}
		total += len(file.Tests)
		for _, test := range file.Tests {
			if slices.ContainsFunc(test.Stages, func(s stage) bool { return strings.Contains(s.Model, "with $expression") }) {
				patterns = append(patterns, regexp.QuoteMeta(test.Name))
			}
		}
	}
	return patterns, total
}

// roundRobin sends each call to the next node, so that a read usually follows a write at another node.
type roundRobin struct {
	nodes []*grpc.ClientConn
	calls atomic.Uint64
}

func (r *roundRobin) next() *grpc.ClientConn {
	return r.nodes[r.calls.Add(1)%uint64(len(r.nodes))]
}

func (r *roundRobin) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	return r.next().Invoke(ctx, method, request, response, options...)
}

func (r *roundRobin) NewStream(ctx context.Context, stream *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return r.next().NewStream(ctx, stream, method, options...)
}
