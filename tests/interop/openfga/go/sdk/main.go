// Command sdk makes the main calls of OpenFGA's Go SDK. Usage: sdk MODEL_JSON, with FGA_API_URL and FGA_API_TOKEN.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"

	fga "github.com/openfga/go-sdk"
	"github.com/openfga/go-sdk/client"
	"github.com/openfga/go-sdk/credentials"
)

const plan = "document:plan"

var (
	ctx    = context.Background()
	monday = &map[string]any{"day": 1}
	owner  = client.ClientTupleKey{User: "user:ann", Relation: "owner", Object: plan}
	tuples = []client.ClientTupleKey{
		owner,
		{User: "user:bob", Relation: "member", Object: "group:eng"},
		{User: "group:eng#member", Relation: "viewer", Object: plan},
		{User: "user:cat", Relation: "viewer", Object: plan, Condition: &fga.RelationshipCondition{Name: "weekday"}},
	}
)

func main() {
	log.SetFlags(log.Lshortfile)
	token := os.Getenv("FGA_API_TOKEN")
	c := connect(token)
	store := must(c.CreateStore(ctx).Body(client.ClientCreateStoreRequest{Name: "go-sdk"}).Execute())
	expect(c.SetStoreId(store.Id), nil)
	expect(must(c.GetStore(ctx).Execute()).Name, "go-sdk")
	stores := must(c.ListStores(ctx).Execute()).Stores
	expect(slices.ContainsFunc(stores, func(listed fga.Store) bool { return listed.Id == store.Id }), true)

	writeModel(c)
	writeTuples(c)
	query(c)

	ann := []client.ClientTupleKeyWithoutCondition{{User: "user:ann", Relation: "owner", Object: plan}}
	must(c.DeleteTuples(ctx).Body(ann).Execute())
	expect(allowed(c, client.ClientCheckRequest{User: "user:ann", Context: monday}), false)
	expect(len(must(c.ReadChanges(ctx).Body(client.ClientReadChangesRequest{Type: "document"}).Execute()).Changes), 4)

	if token != "" {
		_, err := connect("wrong").ListStores(ctx).Execute()
		expect(errors.As(err, &fga.FgaApiAuthenticationError{}), true)
	}
	must(c.DeleteStore(ctx).Execute())
	_, err := c.GetStore(ctx).Execute()
	expect(errors.As(err, &fga.FgaApiNotFoundError{}), true)
}

func connect(token string) *client.OpenFgaClient {
	configuration := client.ClientConfiguration{ApiUrl: os.Getenv("FGA_API_URL")}
	if token != "" {
		configuration.Credentials = &credentials.Credentials{
			Method: credentials.CredentialsMethodApiToken, Config: &credentials.Config{ApiToken: token},
		}
	}
	return must(client.NewSdkClient(&configuration))
}

func writeModel(c *client.OpenFgaClient) {
	var model client.ClientWriteAuthorizationModelRequest
	expect(json.Unmarshal(must(os.ReadFile(os.Args[1])), &model), nil)
	id := must(c.WriteAuthorizationModel(ctx).Body(model).Execute()).AuthorizationModelId
	expect(must(c.ReadLatestAuthorizationModel(ctx).Execute()).AuthorizationModel.Id, id)
	expect(c.SetAuthorizationModelId(id), nil)
	expect(len(must(c.ReadAuthorizationModel(ctx).Execute()).AuthorizationModel.TypeDefinitions), 3)

	assertions := []client.ClientAssertion{{User: "user:ann", Relation: "viewer", Object: plan, Expectation: true}}
	must(c.WriteAssertions(ctx).Body(assertions).Execute())
	expect(must(c.ReadAssertions(ctx).Execute()).GetAssertions()[0].TupleKey.User, "user:ann")
}

func writeTuples(c *client.OpenFgaClient) {
	must(c.WriteTuples(ctx).Body(tuples).Execute())
	_, err := c.WriteTuples(ctx).Body(tuples).Execute()
	var refused fga.FgaApiValidationError
	expect(errors.As(err, &refused), true)
	expect(refused.ResponseCode(), "write_failed_due_to_invalid_input")
	ignore := client.ClientWriteConflictOptions{OnDuplicateWrites: client.CLIENT_WRITE_REQUEST_ON_DUPLICATE_WRITES_IGNORE}
	must(c.WriteTuples(ctx).Body([]client.ClientTupleKey{owner}).Options(client.ClientWriteOptions{Conflict: ignore}).Execute())

	page := client.ClientReadOptions{PageSize: fga.PtrInt32(3)}
	first := must(c.Read(ctx).Body(client.ClientReadRequest{}).Options(page).Execute())
	page.ContinuationToken = &first.ContinuationToken
	second := must(c.Read(ctx).Body(client.ClientReadRequest{}).Options(page).Execute())
	expect([]any{len(first.Tuples), len(second.Tuples), second.ContinuationToken}, []any{3, 1, ""})
}

func query(c *client.OpenFgaClient) {
	expect(allowed(c, client.ClientCheckRequest{User: "user:bob"}), true)
	expect(allowed(c, client.ClientCheckRequest{User: "user:cat", Context: monday}), true)
	expect(allowed(c, client.ClientCheckRequest{User: "user:cat", Context: &map[string]any{"day": 7}}), false)
	joined := []client.ClientContextualTupleKey{{User: "user:dan", Relation: "member", Object: "group:eng"}}
	expect(allowed(c, client.ClientCheckRequest{User: "user:dan", ContextualTuples: joined}), true)

	batch := must(c.BatchCheck(ctx).Body(client.ClientBatchCheckRequest{Checks: []client.ClientBatchCheckItem{
		{User: "user:ann", Relation: "owner", Object: plan, CorrelationId: "yes"},
		{User: "user:bob", Relation: "owner", Object: plan, CorrelationId: "no"},
		{User: "user:bob", Relation: "nosuch", Object: plan, CorrelationId: "error"},
	}}).Execute()).GetResult()
	expect([]bool{*batch["yes"].Allowed, *batch["no"].Allowed, batch["error"].Error != nil}, []bool{true, false, true})

	objects := client.ClientListObjectsRequest{User: "user:bob", Relation: "viewer", Type: "document"}
	expect(must(c.ListObjects(ctx).Body(objects).Execute()).Objects, []string{plan})
	stream := must(c.StreamedListObjects(ctx).Body(client.ClientStreamedListObjectsRequest{
		User: "user:bob", Relation: "viewer", Type: "document",
	}).Execute())
	var streamed []string
	for result := range stream.Objects {
		streamed = append(streamed, result.Object)
	}
	expect(<-stream.Errors, nil)
	expect(streamed, []string{plan})

	relations := client.ClientListRelationsRequest{User: "user:bob", Object: plan, Relations: []string{"owner", "viewer"}}
	expect(must(c.ListRelations(ctx).Body(relations).Execute()).Relations, []string{"viewer"})
	var users []string
	for _, user := range must(c.ListUsers(ctx).Body(client.ClientListUsersRequest{
		Object: fga.FgaObject{Type: "document", Id: "plan"}, Relation: "viewer", Context: monday,
		UserFilters: []fga.UserTypeFilter{{Type: "user"}},
	}).Execute()).Users {
		users = append(users, user.Object.Id)
	}
	slices.Sort(users)
	expect(users, []string{"ann", "bob", "cat"})
	tree := must(c.Expand(ctx).Body(client.ClientExpandRequest{Relation: "owner", Object: plan}).Execute()).Tree
	expect(tree.Root.Leaf.Users.Users, []string{"user:ann"})
}

func allowed(c *client.OpenFgaClient, request client.ClientCheckRequest) bool {
	request.Relation, request.Object = "viewer", plan
	return must(c.Check(ctx).Body(request).Execute()).GetAllowed()
}

func expect(actual, expected any) {
	if fmt.Sprint(actual) != fmt.Sprint(expected) {
		fail(fmt.Sprintf("got %v, expected %v", actual, expected))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		fail(err.Error())
	}
	return value
}

// fail reports the line that called `expect` or `must`.
func fail(message string) {
	_ = log.Output(3, message)
	os.Exit(1)
}
