package portcullis

import (
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// policy is how a call is attempted.
type policy struct {
	// isDecision makes the call hedged, and limits the age of its response.
	isDecision bool
	isWrite    bool
	// isUnrepeatable marks a write without an idempotency key. It goes to another node only if it changed nothing.
	isUnrepeatable bool
	isRemoval      bool
	isWatch        bool
}

func (p policy) retries(err *Error) bool {
	return err.isRetryable() || p.isWatch && err.isResumable()
}

// The tables omit the service, because no two services have a method of the same name.
var (
	decisions = set("Check", "BatchCheck", "LookupPermissions", "Explain",
		"CheckContextual", "BatchCheckContextual", "LookupPermissionsContextual", "ExplainContextual")

	readPrefixes = []string{"Get", "List", "Read", "Prove"}
	otherReads   = set("Status", "StateHash", "WhoAmI", "LocateTenants", "ValidateSchema", "ClassifyUpdates")

	// These writes have options, but no stored outcome that a repetition could return. Most return a secret.
	unkeyedWrites = set("CreateApiKey", "RotateApiKey", "CreateJoinToken", "CreateWebhook", "CreateSlackWebhook",
		"RotateWebhookSecret", "RotateSigningKey", "RotateAuthority", "ImportAuthority", "EraseSubject", "EraseSubjects", "PruneAuditLog")

	removalPrefixes = []string{"Apply", "Delete", "Revoke", "Update", "Edit", "Replace", "Offboard"}
	otherRemovals   = set("WriteSchema", "WriteRoutes", "RelinquishGrant", "RetractReview", "ReviewAccessRequest",
		"WithdrawAccessRequest", "CancelAccessRequest", "DecideAccessReview", "CompleteAccessReview", "CreateLock",
		"DeactivateSubject", "SetScim", "SetTransmitter", "SetRiskScore", "SetNotBefore",
		"DropAuthority", "BlockCaller", "ApproveAccessRequest")
)

// writeRequest is a request that can have an idempotency key.
type writeRequest interface {
	proto.Message
	GetOptions() *pb.WriteOptions
}

// policyOf classifies a unary method. One that it does not recognize is treated as a write that cannot be repeated.
func policyOf(fullMethod string, request proto.Message) policy {
	method := path.Base(fullMethod)
	_, hasOptions := request.(writeRequest)
	switch {
	case decisions[method]:
		return policy{isDecision: true}
	case hasOptions && !unkeyedWrites[method]:
		return policy{isWrite: true, isRemoval: otherRemovals[method] || hasPrefix(method, removalPrefixes) || narrowsAccess(request)}
	case otherReads[method] || hasPrefix(method, readPrefixes):
		return policy{}
	default:
		return policy{isWrite: true, isUnrepeatable: true}
	}
}

// narrowsAccess reports whether a request deletes a relationship, or touches one with a caveat or an expiration.
func narrowsAccess(request proto.Message) bool {
	write, _ := request.(*pb.WriteRelationshipsRequest)
	return slices.ContainsFunc(write.GetUpdates(), func(update *pb.RelationshipUpdate) bool {
		return update.GetOperation() == pb.RelationshipUpdate_OPERATION_DELETE ||
			update.GetOperation() == pb.RelationshipUpdate_OPERATION_TOUCH && strings.HasSuffix(update.GetRelationship(), "]")
	})
}

func hasPrefix(method string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(method, prefix) })
}

func set(names ...string) map[string]bool {
	members := map[string]bool{}
	for _, name := range names {
		members[name] = true
	}
	return members
}
