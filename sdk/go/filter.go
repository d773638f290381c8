package portcullis

import (
	"cmp"
	"strings"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// givenEmpty takes the place of an empty argument in a field where the empty string means that it was left out. It is
// not UTF-8, so no request can carry it.
const givenEmpty = "\xffempty"

// Filter selects the relationships that match all of its parts. The generated stubs have more fields.
//
// Start with [ByResource], [ByResourceType], [ByRelation] or [BySubject]. If any argument is empty, every call with the
// filter fails with [ErrInvalid], so that an unset variable cannot widen a deletion.
type Filter struct {
	resource     Ref
	resourceType string
	relation     string
	subject      Ref
}

// ByResource selects the relationships of one resource.
func ByResource(resource Ref) Filter {
	return Filter{resource: cmp.Or(resource, givenEmpty)}
}

// ByResourceType selects the relationships of all resources of a type.
func ByResourceType(resourceType string) Filter {
	return Filter{resourceType: cmp.Or(resourceType, givenEmpty)}
}

// ByRelation selects the relationships with a relation, on resources of any type.
func ByRelation(relation string) Filter {
	return Filter{}.AndRelation(relation)
}

// BySubject selects the relationships of a subject, such as `user:alice` or `group:eng#member`.
func BySubject(subject Ref) Filter {
	return Filter{}.AndSubject(subject)
}

// AndRelation returns the filter with this relation, in place of any other.
func (f Filter) AndRelation(relation string) Filter {
	f.relation = cmp.Or(relation, givenEmpty)
	return f
}

// AndSubject returns the filter with this subject, in place of any other.
func (f Filter) AndSubject(subject Ref) Filter {
	f.subject = cmp.Or(subject, givenEmpty)
	return f
}

func (f Filter) message() (*pb.RelationshipFilter, error) {
	if err := cmp.Or(
		refuseEmpty("resource", f.resource), refuseEmpty("resource type", f.resourceType),
		refuseEmpty("relation", f.relation), refuseEmpty("subject", f.subject),
	); err != nil {
		return nil, err
	}
	message := &pb.RelationshipFilter{ResourceType: f.resourceType, Relation: f.relation, Subject: string(f.subject)}
	if f.resource == "" {
		return message, nil
	}
	// An empty ID would match every resource of the type.
	if _, _, err := ParseObject(f.resource); err != nil {
		return nil, err
	}
	message.ResourceType, message.ResourceId, _ = strings.Cut(string(f.resource), ":")
	return message, nil
}

func refuseEmpty[Text ~string](name string, value Text) error {
	if value == givenEmpty {
		return invalid("the %s is empty: give a value, or leave it out", name)
	}
	return nil
}
