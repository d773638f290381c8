package portcullis

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// WriteOption configures a write.
type WriteOption func(*pb.WriteOptions)

// IdempotencyKey makes a repeated write return the first one's outcome. Without it, the client generates a key, which
// covers only its own retries within the call. If the key is empty, the write fails with [ErrInvalid].
func IdempotencyKey(key string) WriteOption {
	return func(options *pb.WriteOptions) { options.IdempotencyKey = cmp.Or(key, givenEmpty) }
}

// WithReason records why the write was made.
func WithReason(reason string) WriteOption {
	return func(options *pb.WriteOptions) { options.Reason = reason }
}

// WithPreconditions makes the write fail with `PRECONDITION_FAILED` unless all of them hold.
func WithPreconditions(preconditions ...*pb.Precondition) WriteOption {
	return func(options *pb.WriteOptions) {
		options.Preconditions = append(options.Preconditions, preconditions...)
	}
}

// malformedGuard precedes the problem of a guard that cannot be sent. It is not UTF-8, so no request can carry it.
const malformedGuard = "\xffguard"

// OnlyIf makes the write fail with `PRECONDITION_FAILED` unless the check allows at the revision just before the write.
// It may be given several times.
func OnlyIf(check Check) WriteOption {
	guard := fmt.Sprintf("check:%s#%s@%s", check.Resource, check.Permission, check.Subject)
	encoded, err := encodeContext(check.Context)
	switch {
	case err != nil:
		guard = malformedGuard + "the context of a guard is not JSON"
	// A separator in a name would make it another check.
	case strings.Contains(guard, " ") || strings.Contains(string(check.Resource), "#") || strings.Contains(check.Permission, "@"):
		guard = fmt.Sprintf("%s`%s %s %s` is not a check: escape its IDs", malformedGuard, check.Subject, check.Permission, check.Resource)
	case encoded != "":
		guard += " " + encoded
	}
	return WithPreconditions(&pb.Precondition{
		Target: &pb.Precondition_Grant{Grant: guard}, Expectation: pb.Precondition_EXPECTATION_EXISTS,
	})
}

func writeOptions(options []WriteOption) *pb.WriteOptions {
	combined := &pb.WriteOptions{}
	for _, option := range options {
		option(combined)
	}
	return combined
}

// Grant gives a subject a role on a scope and its descendants. Without a Duration or an End, it is permanent.
type Grant struct {
	Subject Ref
	Role    string
	Scope   Ref

	// ID is generated if it is empty.
	ID string
	// Start is now if it is zero.
	Start time.Time
	// Duration counts from the start, and excludes End. Write `new(time.Hour)`. Both are pointers so that a value that
	// happens to be zero is an error, and not a permanent grant.
	Duration *time.Duration
	End      *time.Time
	// Session and Tags group grants, for example to revoke them together.
	Session string
	Tags    []string
}

// Grant creates a grant, and returns it with its ID.
func (c *Client) Grant(ctx context.Context, grant Grant, options ...WriteOption) (*pb.Grant, error) {
	request := &pb.CreateGrantRequest{
		Id: grant.ID, Subject: string(grant.Subject), Role: grant.Role, Scope: string(grant.Scope),
		Session: grant.Session, Tags: grant.Tags, Options: writeOptions(options),
	}
	if !grant.Start.IsZero() {
		request.Start = timestamppb.New(grant.Start)
	}
	switch {
	case grant.Duration != nil && grant.End != nil:
		return nil, invalid("a grant has a Duration or an End, not both")
	case grant.Duration != nil:
		request.Until = &pb.CreateGrantRequest_Duration{Duration: durationpb.New(*grant.Duration)}
	case grant.End != nil:
		request.Until = &pb.CreateGrantRequest_End{End: timestamppb.New(*grant.End)}
	}
	response, err := pb.NewGrantsClient(c).CreateGrant(ctx, request)
	if err == nil && response.Grant == nil {
		return nil, malformedResponse("has no grant")
	}
	return response.GetGrant(), err
}

// Revoke ends a grant. Once it returns nil, no node allows access through that grant.
func (c *Client) Revoke(ctx context.Context, grantID string, options ...WriteOption) error {
	_, err := pb.NewGrantsClient(c).RevokeGrants(ctx, &pb.RevokeGrantsRequest{Ids: []string{grantID}, Options: writeOptions(options)})
	return err
}

// WriteSchema replaces the tenant's schema.
func (c *Client) WriteSchema(ctx context.Context, schema string, options ...WriteOption) error {
	_, err := pb.NewSchemasClient(c).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schema, Options: writeOptions(options)})
	return err
}

// CreateRole creates a role with permissions such as `document#view`.
func (c *Client) CreateRole(ctx context.Context, id string, permissions []string, options ...WriteOption) error {
	_, err := pb.NewRolesClient(c).CreateRole(ctx, &pb.CreateRoleRequest{Id: id, Permissions: permissions, Options: writeOptions(options)})
	return err
}

// UpdateRole replaces a role's permissions, which affects all of its grants. It keeps the roles that it inherits.
func (c *Client) UpdateRole(ctx context.Context, id string, permissions []string, options ...WriteOption) error {
	_, err := pb.NewRolesClient(c).EditRole(ctx, &pb.EditRoleRequest{
		Id: id, Permissions: permissions, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"permissions"}}, Options: writeOptions(options),
	})
	return err
}

// SetInheritedRoles replaces the roles whose permissions a role also gives.
func (c *Client) SetInheritedRoles(ctx context.Context, id string, inherits []string, options ...WriteOption) error {
	_, err := pb.NewRolesClient(c).EditRole(ctx, &pb.EditRoleRequest{
		Id: id, Inherits: inherits, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"inherits"}}, Options: writeOptions(options),
	})
	return err
}

// DeleteRole deletes a role that no live grant and no other role uses.
func (c *Client) DeleteRole(ctx context.Context, id string, options ...WriteOption) error {
	_, err := pb.NewRolesClient(c).DeleteRole(ctx, &pb.DeleteRoleRequest{Id: id, Options: writeOptions(options)})
	return err
}
