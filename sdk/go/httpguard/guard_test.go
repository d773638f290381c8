package httpguard_test

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/httpguard"
	"portcullis.invalid/portcullis/portcullistest"
)

func TestMain(m *testing.M) { os.Exit(portcullistest.Run(m)) }

const schema = `
caveat office(is_inside bool) { is_inside }
definition user {}
definition group { relation member: user }
definition document {
	relation viewer: user | group#member | user with office
	permission view = viewer
}`

func TestOnlyAnAllowReachesTheHandler(t *testing.T) {
	client := portcullistest.NewClient(t)
	if err := client.WriteSchema(t.Context(), schema); err != nil {
		t.Fatal(err)
	}
	if _, err := client.WriteRelationships(t.Context(), portcullis.Updates{Create: []portcullis.Relationship{
		"document:plan#viewer@user:alice", "document:plan#viewer@user:carol[office]", "document:plan#viewer@group:eng#member",
		"document:q3%20plan#viewer@user:o%27brien",
	}}); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	guard := httpguard.Guard{
		Client: client,
		User:   func(r *http.Request) string { return r.Header.Get("X-User") },
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}
	inside, groups := guard, guard
	inside.Context = func(*http.Request) map[string]any { return map[string]any{"is_inside": true} }
	groups.UserType = "group"

	isReached := false
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { isReached = true })
	mux, document := http.NewServeMux(), httpguard.PathValue("document", "id")
	mux.Handle("/documents/{id}", guard.Require("view", document)(handler))
	mux.Handle("/inside/{id}", inside.Require("view", document)(handler))
	mux.Handle("/groups/{id}", groups.Require("view", document)(handler))
	mux.Handle("/misspelt/{id}", guard.Require("veiw", document)(handler))
	mux.Handle("/contextual/{id}", guard.RequireWith("view", document, func(*http.Request) []portcullis.Relationship {
		return []portcullis.Relationship{"group:eng#member@user:bob"}
	})(handler))
	mux.Handle("/unnamed/{other}", guard.Require("view", document)(handler))
	expect := func(user, path string, status int) {
		t.Helper()
		request, response := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
		request.Header.Set("X-User", user)
		isReached = false
		mux.ServeHTTP(response, request)
		if response.Code != status || isReached != (status == 200) {
			t.Errorf("%s, %.40s: status %d, reached: %v", user, path, response.Code, isReached)
		}
	}

	expect("alice", "/documents/plan", 200)
	expect("o'brien", "/documents/q3%20plan", 200)
	expect("carol", "/inside/plan", 200)
	expect("", "/documents/plan", 401)
	expect("bob", "/documents/plan", 403)
	expect("carol", "/documents/plan", 403)
	expect("*", "/documents/plan", 403)
	expect("eng#member", "/groups/plan", 403)
	expect("alice", "/documents/%FF", 403)
	expect("alice", "/documents/"+strings.Repeat("a", 2_000), 403)
	expect("alice", "/unnamed/plan", 403)
	expect("alice", "/misspelt/plan", 500)
	expect("bob", "/contextual/plan", 200)
	expect("dan", "/contextual/plan", 403)
	if !strings.Contains(log.String(), "veiw") {
		t.Errorf("the error was not logged: %s", &log)
	}
	client.Close()
	expect("alice", "/documents/plan", 503)
}
