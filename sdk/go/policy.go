package portcullis

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// policy is how a call is attempted.
type policy struct {
	// isDecision makes the call hedged, and limits the age of its response.
	isDecision bool
	isWrite    bool
	// isUnrepeatable marks a write that goes to another node only if it changed nothing.
	isUnrepeatable bool
	isRemoval      bool
	isWatch        bool
}

func (p policy) retries(err *Error) bool {
	return err.isRetryable() || p.isWatch && err.isResumable()
}

// declaration is what a method's Protobuf file says about it.
type declaration struct {
	class      pb.MethodClass
	isDecision bool
	// isEndless marks a stream that gets no deadline, because gRPC would end it there.
	isEndless      bool
	hasRecentField bool
}

// declarations has the methods of the API by their paths.
var declarations = sync.OnceValue(func() map[string]declaration {
	all := map[string]declaration{}
	for _, file := range filesOfAPI() {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				all[fmt.Sprintf("/%s/%s", service.FullName(), method.Name())] = declaration{
					class:          proto.GetExtension(method.Options(), pb.E_MethodClass).(pb.MethodClass),
					isDecision:     proto.GetExtension(method.Options(), pb.E_IsDecision).(bool),
					isEndless:      proto.GetExtension(method.Options(), pb.E_IsEndless).(bool),
					hasRecentField: hasRecentField(method.Input(), map[protoreflect.FullName]bool{}),
				}
			}
		}
	}
	return all
})

func filesOfAPI() []protoreflect.FileDescriptor {
	var files []protoreflect.FileDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage("portcullis.v1", func(file protoreflect.FileDescriptor) bool {
		files = append(files, file)
		return true
	})
	return files
}

// writeRequest is a request that can have an idempotency key.
type writeRequest interface {
	proto.Message
	GetOptions() *pb.WriteOptions
}

// policyOf returns the policy of a unary call. A method of another API is treated as a write that cannot be repeated.
func policyOf(method string, request proto.Message) policy {
	switch declared := declarations()[method]; declared.class {
	case pb.MethodClass_METHOD_CLASS_READ:
		return policy{isDecision: declared.isDecision}
	case pb.MethodClass_METHOD_CLASS_REPEATABLE_WRITE:
		return policy{isWrite: true, isRemoval: narrowsAccess(request)}
	case pb.MethodClass_METHOD_CLASS_REMOVAL:
		return policy{isWrite: true, isRemoval: true}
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
