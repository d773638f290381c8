package portcullis

// A node of 0.6.0 or earlier ignores the fields that it does not know, although they may narrow or guard a call. A request that
// sets a field with the option `since` therefore goes to a path that only later nodes serve.

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

const strictSuffix = ".strict"

// target is where a request is sent.
type target struct {
	path string
	// recentField is a field of the request that an older node would ignore.
	recentField protoreflect.FullName
}

func targetOf(method string, request proto.Message) target {
	if declarations()[method].hasRecentField {
		if field := recentField(request.ProtoReflect()); field != "" {
			return target{path: method + strictSuffix, recentField: field}
		}
	}
	return target{path: method}
}

// explain returns the error of an attempt, which may be nil.
func (t target) explain(err *Error) *Error {
	if t.recentField == "" || err == nil || err.Code != codes.Unimplemented {
		return err
	}
	message := fmt.Sprintf("the node is too old to know the field `%s`: upgrade all nodes first", t.recentField)
	return &Error{Code: codes.FailedPrecondition, Reason: reasonNodeTooOld, Message: message}
}

// recentField returns a field with the option `since` that is set at any depth, or an empty name.
func recentField(message protoreflect.Message) (found protoreflect.FullName) {
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case isRecent(field):
			found = field.FullName()
		case field.Message() == nil:
		case field.IsList():
			for i := 0; i < value.List().Len() && found == ""; i++ {
				found = recentField(value.List().Get(i).Message())
			}
		default:
			found = recentField(value.Message())
		}
		return found == ""
	})
	return found
}

// hasRecentField reports whether a type of message can contain a field with the option `since`.
func hasRecentField(message protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if message == nil || seen[message.FullName()] {
		return false
	}
	seen[message.FullName()] = true
	for i := range message.Fields().Len() {
		if field := message.Fields().Get(i); isRecent(field) || hasRecentField(field.Message(), seen) {
			return true
		}
	}
	return false
}

func isRecent(field protoreflect.FieldDescriptor) bool {
	return proto.HasExtension(field.Options(), pb.E_Since)
}
