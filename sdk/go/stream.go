package portcullis

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

// The deadlines of streams whose context has none. A node would allow only 5 s.
const (
	streamTimeout = 5 * time.Minute
	importTimeout = 7 * 24 * time.Hour
)

// NewStream opens a stream for a generated stub, with the client's tenant and credential. Cancel the context to release a
// stream that you do not read to its end.
//
// A response stream that fails before its first message is opened on another node. Later, the caller gets the error. A
// request stream goes to a node that has just responded, and is not repeated.
func (c *Client) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	if desc.ClientStreams {
		return c.newRequestStream(ctx, desc, method, options)
	}
	ctx, release := streamContext(ctx, method, streamTimeout)
	return &responseStream{
		client: c, ctx: ctx, release: release, method: method, options: options,
		reopenings: len(c.pool.nodes()) - 1,
	}, nil
}

func streamContext(ctx context.Context, method string, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline || declarations()[method].isEndless {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
}

// responseStream is a stream with one request. It opens when it gets that request.
type responseStream struct {
	client  *Client
	ctx     context.Context
	release context.CancelFunc
	method  string
	options []grpc.CallOption

	request proto.Message
	tenant  string
	// reopenings is how many other nodes may be asked. It is zero after the first message.
	reopenings int
	node       *node
	current    grpc.ClientStream
}

func (s *responseStream) SendMsg(request any) (err error) {
	if s.request != nil {
		return invalid("`%s` takes one request", s.method)
	}
	if s.request, s.tenant, err = prepare(request, s.client.tenantFor(s.method)); err == nil {
		err = s.open()
	}
	if err != nil {
		s.release()
	}
	return err
}

func (s *responseStream) open() error {
	target := targetOf(s.method, s.request)
	opened, err := s.client.run(s.ctx, policy{}, s.tenant, func(attemptCtx context.Context, n *node) reply {
		ctx, cancel, detach := outlive(s.ctx, attemptCtx)
		r := openResponses(ctx, n.connection, target.path, s.request, s.options)
		if r.err = detach(target.explain(r.err)); r.err != nil {
			cancel()
		}
		return r
	})
	if err != nil {
		return err
	}
	s.node, s.current = opened.node, opened.value.(grpc.ClientStream)
	return nil
}

// outlive returns the context for a stream that an attempt opens. It has the attempt's metadata, and ends with the attempt
// until detach is called. That takes the attempt's error, and returns one also if it came too late.
func outlive(parent, attemptCtx context.Context) (ctx context.Context, cancel context.CancelFunc, detach func(*Error) *Error) {
	outgoing, _ := metadata.FromOutgoingContext(attemptCtx)
	ctx, cancel = context.WithCancel(metadata.NewOutgoingContext(parent, outgoing))
	stop := context.AfterFunc(attemptCtx, cancel)
	return ctx, cancel, func(err *Error) *Error {
		if !stop() && err == nil {
			return interrupted(attemptCtx.Err())
		}
		return err
	}
}

// openResponses sends a request, and waits until the node accepts it. The reply's value is the stream.
func openResponses(ctx context.Context, connection *grpc.ClientConn, method string, request proto.Message, options []grpc.CallOption) reply {
	stream, err := connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method, options...)
	if err != nil {
		return reply{err: fromGRPC(err)}
	}
	if err := stream.SendMsg(request); err != nil && err != io.EOF {
		return reply{err: fromGRPC(err)}
	}
	r := reply{value: stream}
	// A stream without a header has ended, and RecvMsg returns its status.
	if r.header, _ = stream.Header(); r.header == nil {
		if err := stream.RecvMsg(request.ProtoReflect().New().Interface()); err != nil && err != io.EOF {
			r.err = fromGRPC(err)
		}
		r.trailer = stream.Trailer()
	}
	return r
}

func (s *responseStream) RecvMsg(response any) error {
	if s.current == nil {
		return invalid("the stream of `%s` is not open", s.method)
	}
	err := s.receive(response)
	if err != nil {
		s.release()
	}
	s.reopenings = 0
	return err
}

func (s *responseStream) receive(response any) error {
	for {
		err := s.current.RecvMsg(response)
		if err == nil || err == io.EOF {
			return err
		}
		if err := s.client.pool.interruption(s.ctx); err != nil {
			return err
		}
		failure := fromGRPC(err)
		if !failure.isResumable() || failure.Code == codes.DeadlineExceeded {
			return failure
		}
		// A result that was revoked on its way is not the node's fault, and only this node has the lookup's candidates.
		if failure.Reason != "ANSWER_CHANGING" || s.reopenings > 0 {
			s.client.pool.failed(s.node)
		}
		if s.reopenings == 0 {
			return failure
		}
		s.reopenings--
		if err := s.open(); err != nil {
			return err
		}
	}
}

func (s *responseStream) Header() (metadata.MD, error) {
	if s.current == nil {
		return nil, nil
	}
	return s.current.Header()
}

func (s *responseStream) Trailer() metadata.MD {
	if s.current == nil {
		return nil
	}
	return s.current.Trailer()
}

func (s *responseStream) CloseSend() error         { return nil }
func (s *responseStream) Context() context.Context { return s.ctx }

// requestStream is an import or a stream of checks.
type requestStream struct {
	grpc.ClientStream
	release context.CancelFunc
	tenant  string
	// isImport means that the first message names the tenant of all.
	isImport bool
}

func (c *Client) newRequestStream(ctx context.Context, desc *grpc.StreamDesc, method string, options []grpc.CallOption) (grpc.ClientStream, error) {
	var outgoing metadata.MD
	probe, err := c.run(ctx, policy{}, c.tenant, func(ctx context.Context, n *node) reply {
		var r reply
		outgoing, _ = metadata.FromOutgoingContext(ctx)
		_, err := pb.NewCredentialsClient(n.connection).WhoAmI(ctx, &pb.WhoAmIRequest{Tenant: c.tenant}, grpc.Header(&r.header), grpc.Trailer(&r.trailer))
		// A refusal shows just as well that the node responds.
		if err != nil && (fromGRPC(err).isRetryable() || fromGRPC(err).Reason == reasonClusterMismatch) {
			r.err = fromGRPC(err)
		}
		return r
	})
	if err != nil {
		return nil, err
	}
	ctx, release := streamContext(metadata.NewOutgoingContext(ctx, outgoing), method, importTimeout)
	stream, err := probe.node.connection.NewStream(ctx, desc, method, options...)
	if err != nil {
		release()
		return nil, fromGRPC(err)
	}
	return &requestStream{ClientStream: stream, release: release, tenant: c.tenant, isImport: !declarations()[method].isEndless}, nil
}

func (s *requestStream) SendMsg(request any) error {
	message, _, err := prepare(request, s.tenant)
	if err != nil {
		return err
	}
	if s.isImport {
		s.tenant = ""
	}
	if err = s.ClientStream.SendMsg(message); err == nil || err == io.EOF {
		return err
	}
	return fromGRPC(err)
}

func (s *requestStream) RecvMsg(response any) error {
	err := s.ClientStream.RecvMsg(response)
	if err == nil {
		return nil
	}
	s.release()
	if err == io.EOF {
		return err
	}
	return fromGRPC(err)
}
