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

// Relationships returns the contextual relationships of a request, such as the groups in its user's token. Build them
// with [portcullis.Relate].
type Relationships func(*http.Request) []portcullis.Relationship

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
//   - 503 if no node can decide, or a limit is exceeded;
//   - 500 after any other error, such as a misspelt permission or a rejected API key.
//
// It panics if a required field or the resource is nil.
func (g Guard) Require(permission string, resource Resource) func(http.Handler) http.Handler {
	return g.RequireWith(permission, resource, func(*http.Request) []portcullis.Relationship { return nil })
}

// RequireWith is like [Guard.Require], and adds contextual relationships to each check. It also panics if that function is nil.
func (g Guard) RequireWith(permission string, resource Resource, relationships Relationships) func(http.Handler) http.Handler {
	if g.Client == nil || g.User == nil || resource == nil || relationships == nil {
		panic("httpguard: Client, User, the resource and the relationships must not be nil")
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
			if status := g.decide(request, permission, resource, relationships); status != http.StatusOK {
				http.Error(response, http.StatusText(status), status)
				return
			}
			next.ServeHTTP(response, request)
		})
	}
}

func (g Guard) decide(request *http.Request, permission string, resource Resource, relationships Relationships) int {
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
	decision, err := g.Client.Check(request.Context(), check, portcullis.WithContextualRelationships(relationships(request)...))
	switch {
	case err != nil:
		if request.Context().Err() == nil {
			g.log(request, slog.LevelError, check, err)
		}
		if errors.Is(err, portcullis.ErrUnavailable) || errors.Is(err, portcullis.ErrResourceExhausted) {
			return http.StatusServiceUnavailable
		}
		return http.StatusInternalServerError
	case decision.Allowed():
		return http.StatusOK
	default:
		return http.StatusForbidden
	}
}

func (g Guard) log(request *http.Request, level slog.Level, check portcullis.Check, err error) {
	cmp.Or(g.Logger, slog.Default()).Log(request.Context(), level, "cannot check a permission", "permission", check.Permission, "error", err)
}
