package portcullis

import (
	"context"
	"iter"
	"strings"
	"time"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// Relationship is `resource#relation@subject`, optionally followed by a caveat and an expiration in brackets. Write a
// constant as it is, and build every other value with [Relate].
type Relationship string

// Relate returns the relationship in which a subject has a relation to a resource.
func Relate(resource Ref, relation string, subject Ref) Relationship {
	// An `@` would move the rest of the relation into the subject. Escaped, it makes the relation invalid.
	return Relationship(string(resource) + "#" + strings.ReplaceAll(relation, "@", "%40") + "@" + string(subject))
}

// WithCaveat adds a caveat and its stored parameters, which may be nil. Call it before [Relationship.WithExpiration].
func (r Relationship) WithCaveat(name string, parameters map[string]any) (Relationship, error) {
	encoded, err := encodeContext(parameters)
	if err != nil {
		return "", err
	}
	if encoded != "" {
		name += ":" + encoded
	}
	return r + Relationship("["+name+"]"), nil
}

// WithExpiration adds the time at which the relationship ends.
func (r Relationship) WithExpiration(at time.Time) Relationship {
	return r + Relationship("[expiration:"+at.UTC().Format(time.RFC3339Nano)+"]")
}

// Parts is the inverse of [Relate]. It omits any caveat and expiration.
func (r Relationship) Parts() (resource Ref, relation string, subject Ref) {
	text, _, _ := strings.Cut(string(r), "[")
	// An ID may have `@` but not `#`, so the order of the cuts matters.
	object, rest, _ := strings.Cut(text, "#")
	relation, holder, _ := strings.Cut(rest, "@")
	return Ref(object), relation, Ref(holder)
}

// Updates are applied atomically, in the order of the fields. They must fit in 4 MiB.
type Updates struct {
	// Create fails if a relationship exists.
	Create []Relationship
	// Touch creates relationships, or replaces their caveats and expirations.
	Touch []Relationship
	// Delete ignores relationships that do not exist.
	Delete []Relationship
}

// WriteRelationships creates, touches and deletes relationships in one transaction.
func (c *Client) WriteRelationships(ctx context.Context, updates Updates, options ...WriteOption) (*pb.WriteRelationshipsResponse, error) {
	request := &pb.WriteRelationshipsRequest{Options: writeOptions(options)}
	add := func(operation pb.RelationshipUpdate_Operation, relationships []Relationship) {
		for _, relationship := range relationships {
			request.Updates = append(request.Updates, &pb.RelationshipUpdate{Operation: operation, Relationship: string(relationship)})
		}
	}
	add(pb.RelationshipUpdate_OPERATION_CREATE, updates.Create)
	add(pb.RelationshipUpdate_OPERATION_TOUCH, updates.Touch)
	add(pb.RelationshipUpdate_OPERATION_DELETE, updates.Delete)
	return pb.NewRelationshipsClient(c).WriteRelationships(ctx, request)
}

// ReadRelationships yields the relationships that match a filter, sorted. It reads them page by page. An error ends the
// iteration, and means that the list is incomplete.
func (c *Client) ReadRelationships(ctx context.Context, filter Filter, options ...ReadOption) iter.Seq2[Relationship, error] {
	message, err := filter.message()
	if err != nil {
		return failing[Relationship](err)
	}
	read := readOptionsOf(options)
	if len(read.relationships) > 0 {
		return failing[Relationship](invalid("contextual relationships apply only to checks and lookups"))
	}
	return func(yield func(Relationship, error) bool) {
		request := &pb.ReadRelationshipsRequest{Filter: message, Consistency: read.consistency}
		for {
			page, err := pb.NewRelationshipsClient(c).ReadRelationships(ctx, request)
			if err != nil {
				yield("", err)
				return
			}
			for _, relationship := range page.Relationships {
				if !yield(Relationship(relationship), nil) {
					return
				}
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return
			}
		}
	}
}

// DeleteRelationships atomically deletes the relationships that match a filter, which must not be empty. If more than
// 100,000 match, it fails and deletes nothing.
func (c *Client) DeleteRelationships(ctx context.Context, filter Filter, options ...WriteOption) (*pb.DeleteRelationshipsResponse, error) {
	message, err := filter.message()
	if err != nil {
		return nil, err
	}
	return pb.NewRelationshipsClient(c).DeleteRelationships(ctx, &pb.DeleteRelationshipsRequest{Filter: message, Options: writeOptions(options)})
}

// ReplaceSubjects atomically makes the given subjects the only ones in a relation of a resource. With none, it empties
// the relation.
func (c *Client) ReplaceSubjects(ctx context.Context, resource Ref, relation string, subjects []Ref, options ...WriteOption) (*pb.ReplaceSubjectsResponse, error) {
	request := &pb.ReplaceSubjectsRequest{Resource: string(resource), Relation: relation, Options: writeOptions(options)}
	for _, subject := range subjects {
		request.Subjects = append(request.Subjects, string(subject))
	}
	return pb.NewRelationshipsClient(c).ReplaceSubjects(ctx, request)
}

// DeleteObject atomically deletes every relationship, and revokes every grant, that names an object on either side.
func (c *Client) DeleteObject(ctx context.Context, object Ref, options ...WriteOption) (*pb.DeleteObjectResponse, error) {
	return pb.NewRelationshipsClient(c).DeleteObject(ctx, &pb.DeleteObjectRequest{Object: string(object), Options: writeOptions(options)})
}
