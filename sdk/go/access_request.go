package portcullis

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// AccessRequest asks for the role of an entitlement.
type AccessRequest struct {
	Entitlement string
	// Scope and Duration default to those of the entitlement. They are pointers so that a value that happens to be empty
	// is an error, and does not request more.
	Scope    *Ref
	Duration *time.Duration
	Ticket   string
}

// Approval approves an access request as its reviewer saw it.
type Approval struct {
	RequestID string
	// PermissionsDigest is that of the status which the reviewer saw. If the role has changed since, the approval fails.
	PermissionsDigest string
	// Duration shortens the grant. It is optional.
	Duration *time.Duration
}

// RequestAccess requests a role for the caller.
func (c *Client) RequestAccess(ctx context.Context, access AccessRequest, options ...WriteOption) (*pb.AccessRequest, error) {
	request := &pb.CreateAccessRequestRequest{
		Entitlement: access.Entitlement, Duration: optionalDuration(access.Duration), Ticket: access.Ticket, Options: writeOptions(options),
	}
	if access.Scope != nil {
		if *access.Scope == "" {
			return nil, invalid("the scope is empty: give a value, or leave it out")
		}
		request.Scope = string(*access.Scope)
	}
	return accessRequestOf(pb.NewAccessRequestsClient(c).CreateAccessRequest(ctx, request))
}

// GetRequest returns an access request, with what a reviewer needs in order to approve it.
func (c *Client) GetRequest(ctx context.Context, id string) (*pb.ApprovalStatus, error) {
	response, err := pb.NewAccessRequestsClient(c).GetApprovalStatus(ctx, &pb.GetAccessRequestRequest{Id: id})
	if err == nil && response.Status == nil {
		return nil, malformedResponse("has no status")
	}
	return response.GetStatus(), err
}

// RequestsToReview yields the access requests that await the caller's review. An error ends the iteration.
func (c *Client) RequestsToReview(ctx context.Context) iter.Seq2[*pb.ApprovalStatus, error] {
	return itemsOf(func(yield func(Page[*pb.ApprovalStatus], error) bool) {
		for token := ""; ; {
			request := &pb.ListAccessRequestsRequest{ToReview: true, PageToken: token}
			response, err := pb.NewAccessRequestsClient(c).ListApprovalStatuses(ctx, request)
			token = response.GetNextPageToken()
			if !yield(Page[*pb.ApprovalStatus]{Items: response.GetStatuses()}, err) || token == "" {
				return
			}
		}
	})
}

// ApproveRequest approves a request. It stays pending if it needs more approvals.
func (c *Client) ApproveRequest(ctx context.Context, approval Approval, options ...WriteOption) (*pb.AccessRequest, error) {
	return accessRequestOf(pb.NewAccessRequestsClient(c).ApproveAccessRequest(ctx, &pb.ApproveAccessRequestRequest{
		Id: approval.RequestID, PermissionsDigest: approval.PermissionsDigest, Duration: optionalDuration(approval.Duration),
		Options: writeOptions(options),
	}))
}

// DenyRequest denies a request. It stays pending if its entitlement needs more denials.
func (c *Client) DenyRequest(ctx context.Context, id string, options ...WriteOption) (*pb.AccessRequest, error) {
	return accessRequestOf(pb.NewAccessRequestsClient(c).ReviewAccessRequest(ctx, &pb.ReviewAccessRequestRequest{
		Id: id, Verdict: pb.Verdict_VERDICT_DENY, Options: writeOptions(options),
	}))
}

func accessRequestOf(response interface{ GetRequest() *pb.AccessRequest }, err error) (*pb.AccessRequest, error) {
	if err == nil && response.GetRequest() == nil {
		return nil, malformedResponse("has no request")
	}
	return response.GetRequest(), err
}

func optionalDuration(duration *time.Duration) *durationpb.Duration {
	if duration == nil {
		return nil
	}
	return durationpb.New(*duration)
}
