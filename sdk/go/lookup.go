package portcullis

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

const (
	// resumptionsMax is how often a lookup is resumed without receiving a message.
	resumptionsMax = 8
	// historicalToken begins the page token of a lookup at an exact revision.
	historicalToken = "02"
)

// ResourceLookup asks for the resources of a type on which a subject has a permission.
type ResourceLookup struct {
	Subject      Ref
	Permission   string
	ResourceType string
	// Within limits the results to an object and its descendants by the relation `parent`. It is optional.
	//
	// Deprecated: An empty value sets no limit. Use [ResourceLookup.LimitedTo].
	Within Ref
	// Context has the parameters of caveats. It is optional.
	Context map[string]any
	// IncludeConditional adds the results that depend on missing caveat parameters, which are not allowed yet.
	IncludeConditional bool
	// NotStrict makes a type that the schema lacks give no results instead of `TYPE_NOT_FOUND`. A tenant without a schema
	// needs it.
	NotStrict bool
}

// LimitedTo returns the lookup limited to an object and its descendants by the relation `parent`. If the scope is empty,
// the lookup fails with [ErrInvalid].
func (l ResourceLookup) LimitedTo(scope Ref) ResourceLookup {
	l.Within = cmp.Or(scope, givenEmpty)
	return l
}

// FoundResource is a result of [Client.LookupResources].
type FoundResource struct {
	Resource Ref
	// Missing has the caveat parameters on which a conditional result depends.
	Missing []string
}

// SubjectLookup asks for the subjects of a type that have a permission on a resource.
type SubjectLookup struct {
	Resource   Ref
	Permission string
	// SubjectType is a type such as `user`, or `group#member` for usersets.
	SubjectType string
	// Context, IncludeConditional and NotStrict are as in [ResourceLookup].
	Context            map[string]any
	IncludeConditional bool
	NotStrict          bool
}

// FoundSubject is a result of [Client.LookupSubjects].
type FoundSubject struct {
	Subject Ref
	// Missing has the caveat parameters on which a conditional result depends.
	Missing []string
	// Excluded has the subjects that a wildcard does not cover, or covers only conditionally.
	Excluded []FoundSubject
}

// LookupResources yields resources in the order of their IDs. If its stream fails, it resumes without gaps or duplicates.
// An error ends the iteration, and means that the list is incomplete.
func (c *Client) LookupResources(ctx context.Context, lookup ResourceLookup, options ...ReadOption) iter.Seq2[FoundResource, error] {
	encoded, err := encodeContext(lookup.Context)
	if err := cmp.Or(err, refuseEmpty("scope", lookup.Within)); err != nil {
		return failing[FoundResource](err)
	}
	read := readOptionsOf(options)
	open := func(ctx context.Context, token string, consistency *pb.Consistency) (grpc.ServerStreamingClient[pb.LookupResourcesResponse], error) {
		return pb.NewLookupsClient(c).ListResources(ctx, &pb.ListResourcesRequest{
			Subject: string(lookup.Subject), Permission: lookup.Permission, ResourceType: lookup.ResourceType,
			Within: string(lookup.Within), Context: encoded, Strict: !lookup.NotStrict, PageToken: token, Consistency: consistency,
			Relationships: read.relationships,
		})
	}
	return resumable(ctx, read.consistency, open, func(message *pb.LookupResourcesResponse) (results []FoundResource, token string) {
		for _, found := range message.Resources {
			if lookup.IncludeConditional || len(found.Missing) == 0 {
				results = append(results, FoundResource{Resource: Ref(found.Resource), Missing: found.Missing})
			}
		}
		return results, message.NextPageToken
	})
}

// LookupSubjects yields subjects like [Client.LookupResources]. A wildcard comes last, with its exclusions.
func (c *Client) LookupSubjects(ctx context.Context, lookup SubjectLookup, options ...ReadOption) iter.Seq2[FoundSubject, error] {
	encoded, err := encodeContext(lookup.Context)
	if err != nil {
		return failing[FoundSubject](err)
	}
	read := readOptionsOf(options)
	open := func(ctx context.Context, token string, consistency *pb.Consistency) (grpc.ServerStreamingClient[pb.LookupSubjectsResponse], error) {
		return pb.NewLookupsClient(c).ListSubjects(ctx, &pb.ListSubjectsRequest{
			Resource: string(lookup.Resource), Permission: lookup.Permission, SubjectType: lookup.SubjectType,
			Context: encoded, Strict: !lookup.NotStrict, PageToken: token, Consistency: consistency,
			Relationships: read.relationships,
		})
	}
	return resumable(ctx, read.consistency, open, func(message *pb.LookupSubjectsResponse) (results []FoundSubject, token string) {
		for _, found := range message.Subjects {
			if lookup.IncludeConditional || len(found.Missing) == 0 {
				results = append(results, foundSubject(found))
			}
		}
		return results, message.NextPageToken
	})
}

func foundSubject(found *pb.FoundSubject) FoundSubject {
	result := FoundSubject{Subject: Ref(found.Subject), Missing: found.Missing}
	for _, excluded := range found.Excluded {
		result.Excluded = append(result.Excluded, foundSubject(excluded))
	}
	return result
}

// resumable yields the results of a lookup, and opens it again from the last page token after a transient error.
func resumable[Message, Result any](
	ctx context.Context,
	consistency *pb.Consistency,
	open func(ctx context.Context, token string, consistency *pb.Consistency) (grpc.ServerStreamingClient[Message], error),
	unpack func(*Message) (results []Result, token string),
) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var none Result
		token, resumptions := "", 0
		stream, err := open(ctx, token, consistency)
		for err == nil {
			message, failure := stream.Recv()
			if failure == io.EOF {
				return
			}
			if failure != nil {
				if err = failure; resumes(fromGRPC(failure), resumptions, token) {
					resumptions++
					stream, err = open(ctx, token, resumedConsistency(consistency, token))
				}
				continue
			}
			results, next := unpack(message)
			for _, result := range results {
				if !yield(result, nil) {
					return
				}
			}
			if token, resumptions = next, 0; token == "" {
				// The lookup is complete. Reading the status spares the node a cancellation.
				stream.Recv()
				return
			}
		}
		yield(none, err)
	}
}

func resumes(failure *Error, resumptions int, token string) bool {
	// A stream's deadline may pass because the caller reads slowly, but a lookup that used it up without progress would again.
	if failure.Code == codes.DeadlineExceeded && (token == "" || resumptions > 0) {
		return false
	}
	return failure.isResumable() && !errors.Is(failure, ErrClosed) && resumptions < resumptionsMax
}

// resumedConsistency omits an exact revision once the token has it.
func resumedConsistency(first *pb.Consistency, token string) *pb.Consistency {
	isExact := first.GetAtExact() != "" || first.GetAtExactTime() != nil
	if isExact && strings.HasPrefix(token, historicalToken) {
		return nil
	}
	return first
}

func failing[T any](err error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		yield(none, err)
	}
}
