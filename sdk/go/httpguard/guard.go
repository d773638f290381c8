// Package httpguard lets an HTTP request reach its handler only if Portcullis allows it.
package httpguard

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"

	"portcullis.invalid/portcullis"
)

// Guard creates middleware for net/http. Client and User are required.
type Guard struct {
	Client *portcullis.Client
	// User returns the unescaped ID of the request's authenticated user, or an empty string if there is none.
	User func(*http.Request) string
	// UserType is the type of users in the schema. The default is `user`.
	UserType string
	// Context returns the parameters of caveats. It is optional.
	Context func(*http.Request) map[string]any
	// Logger gets the errors of checks, which the response does not reveal. The default is [slog.Default].
	Logger *slog.Logger
}

// Resource names the object that a request is about. Build it with [portcullis.Object].
type Resource func(*http.Request) portcullis.Ref

// PathValue takes a resource's ID from a wildcard of the route's pattern, such as `id` in `GET /documents/{id}`.
func PathValue(resourceType, name string) Resource {
	return func(request *http.Request) portcullis.Ref {
		return portcullis.Object(resourceType, request.PathValue(name))
	}
}

// Require returns middleware that checks a permission on every request. Unless that allows, it responds with:
//
//   - 401 if there is no user;
//   - 403 if the decision is a denial or conditional, or the user or the resource cannot exist;
//   - 503 if there is no decision, whatever the error.
//
// It panics if a required field or the resource is nil.
func (g Guard) Require(permission string, resource Resource) func(http.Handler) http.Handler {
	if g.Client == nil || g.User == nil || resource == nil {
		panic("httpguard: Client, User and the resource are required")
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
			if status := g.decide(request, permission, resource); status != http.StatusOK {
				http.Error(response, http.StatusText(status), status)
				return
			}
			next.ServeHTTP(response, request)
		})
	}
}

func (g Guard) decide(request *http.Request, permission string, resource Resource) int {
	user := g.User(request)
	if user == "" {
		return http.StatusUnauthorized
	}
	check := portcullis.Check{Subject: portcullis.Object(cmp.Or(g.UserType, "user"), user), Permission: permission, Resource: resource(request)}
	// An overlong ID in a URL must not look like an outage.
	_, _, subjectErr := portcullis.ParseObject(check.Subject)
	_, _, resourceErr := portcullis.ParseObject(check.Resource)
	if err := errors.Join(subjectErr, resourceErr); err != nil {
		g.log(request, slog.LevelInfo, check, err)
		return http.StatusForbidden
	}
	if g.Context != nil {
		check.Context = g.Context(request)
	}
	decision, err := g.Client.Check(request.Context(), check)
	switch {
	case err != nil:
		if request.Context().Err() == nil {
			g.log(request, slog.LevelError, check, err)
		}
		return http.StatusServiceUnavailable
	case decision.Allowed():
		return http.StatusOK
	default:
		return http.StatusForbidden
	}
}

func (g Guard) log(request *http.Request, level slog.Level, check portcullis.Check, err error) {
	cmp.Or(g.Logger, slog.Default()).Log(request.Context(), level, "cannot check a permission", "permission", check.Permission, "error", err)
}
