package portcullis

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

var _ grpc.ClientConnInterface = (*Client)(nil)

// Invoke makes a unary call for a generated stub, with the client's tenant, credential, failover and idempotency keys:
//
//	portcullisv1.NewLocksClient(client).CreateLock(ctx, request)
//
// An unrepeatable write, such as one that returns a secret, is not repeated once it may have been applied.
func (c *Client) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	message, tenant, err := prepare(request, c.tenantFor(method))
	if err != nil {
		return err
	}
	result, ok := response.(proto.Message)
	if !ok {
		return invalid("the response is a %T, not a Protobuf message", response)
	}
	policy, target := policyOf(method, message), targetOf(method, message)
	if _, takesKey := message.(writeRequest); takesKey && policy.isWrite && !policy.isUnrepeatable {
		addIdempotencyKey(message)
	}
	passed, resultType := slices.DeleteFunc(slices.Clone(options), isOutput), result.ProtoReflect().Type()
	last, err := c.run(ctx, policy, tenant, func(ctx context.Context, n *node) reply {
		r := reply{value: resultType.New().Interface()}
		outputs := []grpc.CallOption{grpc.Header(&r.header), grpc.Trailer(&r.trailer), grpc.Peer(&r.peer)}
		if err := n.connection.Invoke(ctx, target.path, message, r.value, append(outputs, passed...)...); err != nil {
			r.err = target.explain(fromGRPC(err))
		}
		return r
	})
	if last != nil {
		setOutputs(options, last.reply)
	}
	if err != nil {
		return err
	}
	if age := last.sent.age(readClocks()); policy.isDecision && age > c.maxDecisionAge {
		message := fmt.Sprintf("the decision is %v old and the maximum age is %v: retry the request", age.Round(time.Microsecond), c.maxDecisionAge)
		return &Error{Code: codes.DeadlineExceeded, Message: message, cause: ErrTooOld}
	}
	proto.Reset(result)
	proto.Merge(result, last.value.(proto.Message))
	return nil
}

// prepare returns a copy of a request with its tenant. The caller may reuse the original, while an abandoned attempt
// still reads the copy.
func prepare(request any, defaultTenant string) (message proto.Message, tenant string, err error) {
	original, ok := request.(proto.Message)
	if !ok {
		return nil, "", invalid("the request is a %T, not a Protobuf message", request)
	}
	if write, ok := request.(writeRequest); ok {
		if err := refuseEmpty("idempotency key", write.GetOptions().GetIdempotencyKey()); err != nil {
			return nil, "", err
		}
		for _, precondition := range write.GetOptions().GetPreconditions() {
			if problem, found := strings.CutPrefix(precondition.GetGrant(), malformedGuard); found {
				return nil, "", invalid("%s", problem)
			}
		}
	}
	fields := original.ProtoReflect().New()
	message = fields.Interface()
	proto.Merge(message, original)
	if field := fields.Descriptor().Fields().ByName("tenant"); field != nil && field.Kind() == protoreflect.StringKind {
		if !fields.Has(field) {
			fields.Set(field, protoreflect.ValueOfString(defaultTenant))
		}
		tenant = fields.Get(field).String()
	}
	// grpc-go would report invalid UTF-8 as an internal error.
	if _, err := proto.Marshal(message); err != nil {
		return nil, "", invalid("cannot encode the request: %w", err)
	}
	return message, tenant, nil
}

func addIdempotencyKey(request proto.Message) {
	fields := request.ProtoReflect()
	options := fields.Mutable(fields.Descriptor().Fields().ByName("options")).Message().Interface().(*pb.WriteOptions)
	if options.IdempotencyKey == "" {
		options.IdempotencyKey = rand.Text()
	}
}

// isOutput reports whether an option writes to the caller's memory, which concurrent attempts must not do.
func isOutput(option grpc.CallOption) bool {
	switch option.(type) {
	case grpc.HeaderCallOption, grpc.TrailerCallOption, grpc.PeerCallOption:
		return true
	default:
		return false
	}
}

func setOutputs(options []grpc.CallOption, r reply) {
	for _, option := range options {
		switch option := option.(type) {
		case grpc.HeaderCallOption:
			*option.HeaderAddr = r.header
		case grpc.TrailerCallOption:
			*option.TrailerAddr = r.trailer
		case grpc.PeerCallOption:
			*option.PeerAddr = r.peer
		}
	}
}
