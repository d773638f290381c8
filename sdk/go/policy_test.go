package portcullis

import (
	"testing"

	"google.golang.org/protobuf/proto"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

func TestThePolicyFollowsTheDeclaredClass(t *testing.T) {
	deletion := &pb.WriteRelationshipsRequest{Updates: []*pb.RelationshipUpdate{{Operation: pb.RelationshipUpdate_OPERATION_DELETE}}}
	for _, c := range []struct {
		method   string
		request  proto.Message
		expected policy
	}{
		{pb.Authorization_Check_FullMethodName, nil, policy{isDecision: true}},
		{pb.Shards_LocateTenants_FullMethodName, nil, policy{}},
		{pb.Tenants_ImportTenant_FullMethodName, nil, policy{isWrite: true}},
		{pb.Relationships_WriteRelationships_FullMethodName, &pb.WriteRelationshipsRequest{}, policy{isWrite: true}},
		{pb.Relationships_WriteRelationships_FullMethodName, deletion, policy{isWrite: true, isRemoval: true}},
		{pb.Locks_CreateLock_FullMethodName, nil, policy{isWrite: true, isRemoval: true}},
		{pb.Credentials_CreateApiKey_FullMethodName, nil, policy{isWrite: true, isUnrepeatable: true}},
		{"/other.Service/GetThing", nil, policy{isWrite: true, isUnrepeatable: true}},
	} {
		if found := policyOf(c.method, c.request); found != c.expected {
			t.Errorf("%s has the policy %+v", c.method, found)
		}
	}
}
