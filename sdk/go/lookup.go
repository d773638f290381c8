package portcullis

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"math"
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
	// Context has the parameters of caveats. It is optional.
	Context map[string]any
	// IncludeConditional adds the results that depend on missing caveat parameters, which are not allowed yet.
	IncludeConditional bool
	// NotStrict makes a type that the schema lacks give no results instead of `TYPE_NOT_FOUND`. In a tenant without a
	// schema, it saves a round trip.
	NotStrict bool

	within Ref
}

// LimitedTo returns the lookup limited to an object and its descendants by the relation `parent`. If the scope is empty,
// the lookup fails with [ErrInvalid].
func (l ResourceLookup) LimitedTo(scope Ref) ResourceLookup {
	l.within = cmp.Or(scope, givenEmpty)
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

// PageRequest selects a page of a lookup.
type PageRequest struct {
	// Size is the most results, not counting a wildcard. It is required.
	Size int
	// Token is the NextToken of the previous page of the same lookup, or empty for the first.
	Token string
}

// Page is a page of a lookup. Any page can be short or empty, and only the last has an empty NextToken.
type Page[Result any] struct {
	Items     []Result
	NextToken string
}

// lookupCursor has the fields of a request that change when a lookup is opened again. A Size of 0 is no limit.
type lookupCursor struct {
	PageRequest
	consistency *pb.Consistency
	isStrict    bool
}

// LookupResources yields resources in the order of their IDs. If its stream fails, it resumes without gaps or duplicates.
// An error ends the iteration, and means that the list is incomplete.
func (c *Client) LookupResources(ctx context.Context, lookup ResourceLookup, options ...ReadOption) iter.Seq2[FoundResource, error] {
	return itemsOf(c.resources(ctx, lookup, PageRequest{}, options))
}

// LookupSubjects yields subjects like [Client.LookupResources]. A wildcard comes last, with its exclusions.
func (c *Client) LookupSubjects(ctx context.Context, lookup SubjectLookup, options ...ReadOption) iter.Seq2[FoundSubject, error] {
	return itemsOf(c.subjects(ctx, lookup, PageRequest{}, options))
}

// LookupResourcesPage returns one page of [Client.LookupResources].
func (c *Client) LookupResourcesPage(ctx context.Context, lookup ResourceLookup, page PageRequest, options ...ReadOption) (Page[FoundResource], error) {
	return pageOf(page, c.resources(ctx, lookup, page, options))
}

// LookupSubjectsPage returns one page of [Client.LookupSubjects].
func (c *Client) LookupSubjectsPage(ctx context.Context, lookup SubjectLookup, page PageRequest, options ...ReadOption) (Page[FoundSubject], error) {
	return pageOf(page, c.subjects(ctx, lookup, page, options))
}

func (c *Client) resources(ctx context.Context, lookup ResourceLookup, page PageRequest, options []ReadOption) iter.Seq2[Page[FoundResource], error] {
	encoded, err := encodeContext(lookup.Context)
	if err := cmp.Or(err, refuseEmpty("scope", lookup.within)); err != nil {
		return failing[Page[FoundResource]](err)
	}
	read := readOptionsOf(options)
	open := func(ctx context.Context, at lookupCursor) (grpc.ServerStreamingClient[pb.LookupResourcesResponse], error) {
		return pb.NewLookupsClient(c).ListResources(ctx, &pb.ListResourcesRequest{
			Subject: string(lookup.Subject), Permission: lookup.Permission, ResourceType: lookup.ResourceType, Within: string(lookup.within),
			Context: encoded, Relationships: read.relationships,
			Strict: at.isStrict, PageSize: uint32(at.Size), PageToken: at.Token, Consistency: at.consistency,
		})
	}
	first := lookupCursor{PageRequest: page, consistency: read.consistency, isStrict: !lookup.NotStrict}
	return resumable(ctx, first, open, func(message *pb.LookupResourcesResponse) (Page[FoundResource], int) {
		part := Page[FoundResource]{NextToken: message.NextPageToken}
		for _, found := range message.Resources {
			if lookup.IncludeConditional || len(found.Missing) == 0 {
				part.Items = append(part.Items, FoundResource{Resource: Ref(found.Resource), Missing: found.Missing})
			}
		}
		return part, len(message.Resources)
	})
}

func (c *Client) subjects(ctx context.Context, lookup SubjectLookup, page PageRequest, options []ReadOption) iter.Seq2[Page[FoundSubject], error] {
	encoded, err := encodeContext(lookup.Context)
	if err != nil {
		return failing[Page[FoundSubject]](err)
	}
	read := readOptionsOf(options)
	open := func(ctx context.Context, at lookupCursor) (grpc.ServerStreamingClient[pb.LookupSubjectsResponse], error) {
		return pb.NewLookupsClient(c).ListSubjects(ctx, &pb.ListSubjectsRequest{
			Resource: string(lookup.Resource), Permission: lookup.Permission, SubjectType: lookup.SubjectType,
			Context: encoded, Relationships: read.relationships,
			Strict: at.isStrict, PageSize: uint32(at.Size), PageToken: at.Token, Consistency: at.consistency,
		})
	}
	first := lookupCursor{PageRequest: page, consistency: read.consistency, isStrict: !lookup.NotStrict}
	return resumable(ctx, first, open, func(message *pb.LookupSubjectsResponse) (Page[FoundSubject], int) {
		part := Page[FoundSubject]{NextToken: message.NextPageToken}
		for _, found := range message.Subjects {
			if lookup.IncludeConditional || len(found.Missing) == 0 {
				part.Items = append(part.Items, foundSubject(found))
			}
		}
		return part, len(message.Subjects)
	})
}

func foundSubject(found *pb.FoundSubject) FoundSubject {
	result := FoundSubject{Subject: Ref(found.Subject), Missing: found.Missing}
	for _, excluded := range found.Excluded {
		result.Excluded = append(result.Excluded, foundSubject(excluded))
	}
	return result
}

func itemsOf[Result any](parts iter.Seq2[Page[Result], error]) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		for part, err := range parts {
			if err != nil {
				failing[Result](err)(yield)
				return
			}
			for _, item := range part.Items {
				if !yield(item, nil) {
					return
				}
			}
		}
	}
}

func pageOf[Result any](request PageRequest, parts iter.Seq2[Page[Result], error]) (Page[Result], error) {
	var page Page[Result]
	if request.Size <= 0 || request.Size > math.MaxInt32 {
		return page, invalid("the page size is %d: give a positive 32-bit integer", request.Size)
	}
	for part, err := range parts {
		if err != nil {
			return Page[Result]{}, err
		}
		page.Items = append(page.Items, part.Items...)
		page.NextToken = part.NextToken
	}
	return page, nil
}

// resumable yields the messages of a lookup, and opens it again from the last page token after a transient error.
func resumable[Message, Result any](
	ctx context.Context,
	first lookupCursor,
	open func(context.Context, lookupCursor) (grpc.ServerStreamingClient[Message], error),
	unpack func(*Message) (part Page[Result], received int),
) iter.Seq2[Page[Result], error] {
	return func(yield func(Page[Result], error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		at, resumptions := first, 0
		stream, err := open(ctx, at)
		for {
			if err != nil {
				if !at.isStrict || fromGRPC(err).Metadata["schema"] != "missing" {
					yield(Page[Result]{}, err)
					return
				}
				at.isStrict = false
				stream, err = open(ctx, at)
				continue
			}
			message, failure := stream.Recv()
			if failure == io.EOF {
				return
			}
			if failure != nil {
				if err = failure; resumes(fromGRPC(failure), resumptions, at.Token) {
					resumptions++
					stream, err = open(ctx, at)
				}
				continue
			}
			part, received := unpack(message)
			if !yield(part, nil) {
				return
			}
			resumptions = 0
			at.Token = part.NextToken
			at.Size = max(at.Size-received, 0)
			at.consistency = resumedConsistency(first.consistency, at.Token)
			if at.Token == "" || (first.Size > 0 && at.Size == 0) {
				// The lookup is complete. Reading the status spares the node a cancellation.
				stream.Recv()
				return
			}
		}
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
