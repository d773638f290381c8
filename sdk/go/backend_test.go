package portcullis_test

import (
	"fmt"
	"testing"
	"time"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/portcullistest"
	pb "portcullis.invalid/portcullis/portcullisv1"
)

func TestPagesSpanMessagesAndHaveEveryResultOnce(t *testing.T) {
	var relationships []portcullis.Relationship
	var expected []portcullis.FoundResource
	for n := range 700 {
		document := portcullis.Object("document", fmt.Sprintf("%03d", n))
		relationships = append(relationships, portcullis.Relate(document, "viewer", "user:ann"))
		expected = append(expected, portcullis.FoundResource{Resource: document})
	}
	client, ctx := withSchema(t, append(relationships, "document:000#viewer@user:bob")...), t.Context()
	lookup := portcullis.ResourceLookup{Subject: "user:ann", Permission: "view", ResourceType: "document"}
	request := portcullis.PageRequest{Size: 300}
	for _, start := range []int{0, 300, 600} {
		page := must(client.LookupResourcesPage(ctx, lookup, request))(t)
		equal(t, page.Items, expected[start:min(start+300, 700)])
		request.Token = page.NextToken
	}
	equal(t, request.Token, "")
	fails(t, errorOf(client.LookupResourcesPage(ctx, lookup, portcullis.PageRequest{})), portcullis.ErrInvalid, "")
	lookup.Subject = "usr:ann"
	fails(t, errorOf(client.LookupResourcesPage(ctx, lookup, request)), portcullis.ErrRefused, "TYPE_NOT_FOUND")

	viewers := portcullis.SubjectLookup{Resource: "document:000", Permission: "view", SubjectType: "user"}
	first := must(client.LookupSubjectsPage(ctx, viewers, portcullis.PageRequest{Size: 1}))(t)
	second := must(client.LookupSubjectsPage(ctx, viewers, portcullis.PageRequest{Size: 1, Token: first.NextToken}))(t)
	equal(t, append(first.Items, second.Items...), []portcullis.FoundSubject{{Subject: "user:ann"}, {Subject: "user:bob"}})
}

func TestAnUpdateKeepsInheritedRoles(t *testing.T) {
	client, ctx := portcullistest.NewClient(t), t.Context()
	equal(t, client.CreateRole(ctx, "base", []string{"document#view"}), nil)
	equal(t, client.CreateRole(ctx, "custom/a", []string{"document#edit"}), nil)
	equal(t, client.SetInheritedRoles(ctx, "custom/a", []string{"base"}), nil)
	equal(t, client.UpdateRole(ctx, "custom/a", []string{"document#share"}), nil)
	role := must(pb.NewRolesClient(client).GetRole(ctx, &pb.GetRoleRequest{Id: "custom/a"}))(t).Role
	equal(t, [][]string{role.Permissions, role.Inherits}, [][]string{{"document#share"}, {"base"}})
	equal(t, client.DeleteRole(ctx, "custom/a"), nil)
	fails(t, client.UpdateRole(ctx, "custom/a", nil), portcullis.ErrNotFound, "ROLE_NOT_FOUND")
}

func TestAccessIsRequestedAndReviewed(t *testing.T) {
	client, ctx := portcullistest.NewClient(t), t.Context()
	equal(t, client.CreateRole(ctx, "support", []string{"org#view"}), nil)
	must(pb.NewEntitlementsClient(client).CreateEntitlement(ctx, &pb.CreateEntitlementRequest{Entitlement: &pb.Entitlement{
		Id: "help", Role: "support", Scope: "org:a", Who: []string{"user:sam"},
		Steps: []*pb.ReviewStep{{Alternatives: []*pb.ReviewAlternative{{Approvals: 1, Reviewers: []string{"user:lena"}}}}},
	}}))(t)
	sam, lena := client.ActingFor("user:sam"), client.ActingFor("user:lena")
	access := portcullis.AccessRequest{Entitlement: "help", Duration: new(10 * time.Minute)}
	denied := must(lena.DenyRequest(ctx, must(sam.RequestAccess(ctx, access))(t).Id, portcullis.WithReason("no")))(t)
	equal(t, denied.State, pb.AccessRequest_STATE_DENIED)

	id := must(sam.RequestAccess(ctx, access))(t).Id
	shown := must(collect(lena.RequestsToReview(ctx)))(t)
	equal(t, len(shown), 1)
	equal(t, client.UpdateRole(ctx, "support", []string{"org#view", "org#edit"}), nil)
	approval := portcullis.Approval{RequestID: id, PermissionsDigest: shown[0].PermissionsDigest, Duration: new(5 * time.Minute)}
	equal(t, portcullis.Reason(errorOf(lena.ApproveRequest(ctx, approval))), "PERMISSIONS_CHANGED")
	approval.PermissionsDigest = must(lena.GetRequest(ctx, id))(t).PermissionsDigest
	equal(t, must(lena.ApproveRequest(ctx, approval))(t).Duration.AsDuration(), 5*time.Minute)
	equal(t, must(client.IsAllowed(ctx, "user:sam", "view", "org:a"))(t), true)

	fails(t, errorOf(collect(client.ActingFor("").RequestsToReview(ctx))), portcullis.ErrInvalid, "")
	access.Scope = new(portcullis.Ref)
	fails(t, errorOf(sam.RequestAccess(ctx, access)), portcullis.ErrInvalid, "")
}
