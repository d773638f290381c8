// The Go client of the failover benchmark. It is compiled with channel.go.
// tests/src/bin/failover/load.rs describes the protocol.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	pb "portcullis/v1"
)

func main() {
	config, endpoints := must(os.ReadFile(os.Args[1])), strings.Split(os.Args[2], ",")
	period := time.Second / time.Duration(must(strconv.Atoi(os.Args[3])))
	deadline := time.Millisecond * time.Duration(must(strconv.Atoi(os.Args[4])))
	client := pb.NewAuthorizationClient(must(connect(endpoints, config, grpc.WithTransportCredentials(insecure.NewCredentials()))))
	request := &pb.CheckRequest{Item: &pb.CheckItem{Subject: "user:alice", Permission: "view", Resource: "document:plan"}}
	check := func(timeout time.Duration, options ...grpc.CallOption) (*pb.CheckResponse, error) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return client.Check(ctx, request, options...)
	}
	must(check(30*time.Second, grpc.WaitForReady(true)))
	fmt.Println("ready")

	var stop atomic.Bool
	go func() {
		must(io.ReadAll(os.Stdin))
		stop.Store(true)
	}()
	var calls sync.WaitGroup
	var lock sync.Mutex
	var samples strings.Builder
	began := time.Now()
	for due := time.Duration(0); !stop.Load(); due += period {
		time.Sleep(due - time.Since(began))
		calls.Go(func() {
			response, err := check(deadline)
			latency, outcome := time.Since(began)-due, response.GetDecision().String()
			if err != nil {
				outcome = status.Code(err).String()
			}
			lock.Lock()
			defer lock.Unlock()
			fmt.Fprintln(&samples, due.Microseconds(), latency.Microseconds(), outcome)
		})
	}
	calls.Wait()
	fmt.Print(samples.String())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
