// Grants the role `viewer`, checks, revokes and checks again. It tests examples/service-config.json.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	pb "portcullis/v1"
)

func main() {
	configFile := flag.String("service-config", "../service-config.json", "the gRPC service config")
	caFile := flag.String("ca-file", "", "enables TLS; the API key is read from PORTCULLIS_API_KEY")
	flag.Parse()
	if flag.NArg() != 1 {
		log.Fatal("give the endpoints as one argument: host:port,host:port")
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	transport := insecure.NewCredentials()
	if *caFile != "" {
		transport = must(credentials.NewClientTLSFromFile(*caFile, ""))
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+os.Getenv("PORTCULLIS_API_KEY"))
	}
	channel := must(connect(strings.Split(flag.Arg(0), ","), must(os.ReadFile(*configFile)), grpc.WithTransportCredentials(transport)))
	defer channel.Close()
	authorization, grants := pb.NewAuthorizationClient(channel), pb.NewGrantsClient(channel)

	check := func() string {
		item := &pb.CheckItem{Subject: "user:alice", Permission: "view", Resource: "document:plan"}
		if must(authorization.Check(ctx, &pb.CheckRequest{Item: item})).Decision == pb.Decision_DECISION_ALLOW {
			return "allowed"
		}
		return "denied"
	}
	grant := must(grants.CreateGrant(ctx, &pb.CreateGrantRequest{Subject: "user:alice", Role: "viewer", Scope: "document:plan"})).Grant
	fmt.Println("after the grant:", check())
	must(grants.RevokeGrants(ctx, &pb.RevokeGrantsRequest{Ids: []string{grant.Id}}))
	fmt.Println("after the revocation:", check())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
