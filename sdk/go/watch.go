package portcullis

import (
	"cmp"
	"context"
	"io"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

const (
	checkpointEveryDefault = time.Second
	// silenceMax is how long a node may be silent, beyond the checkpoint interval, before the watch moves to another.
	silenceMax = 5 * time.Second
)

// Watch selects changes. Its zero value selects all changes from now on.
type Watch struct {
	// Kinds are the kinds of records to watch.
	Kinds []pb.ChangeKind
	// ObjectTypes selects relationships by the type of their resource, and grants by that of their scope.
	ObjectTypes []string
	// Relationships selects the relationships that match any of the filters.
	Relationships []Filter
	// CheckpointEvery is from 100 ms to one minute. The default is 1 s.
	CheckpointEvery time.Duration

	since string
}

// After returns the watch starting after the token of a watch message, a write or a list. If the token is empty, the
// watch fails with [ErrInvalid].
func (w Watch) After(token string) Watch {
	w.since = cmp.Or(token, givenEmpty)
	return w
}

// Watch yields each commit once, in order, and checkpoints between them. The first message is a checkpoint. If a node
// fails or goes silent, the watch resumes on another.
//
// It ends only with an error, such as when the context ends or no node responds within the timeout. To continue after
// [ErrUnavailable], watch again with [Watch.After] and the last message's Position.Token.
func (c *Client) Watch(ctx context.Context, watch Watch) iter.Seq2[*pb.WatchResponse, error] {
	return func(yield func(*pb.WatchResponse, error) bool) {
		request, err := watch.request(c.tenant)
		for err == nil {
			var stream *watchStream
			if stream, err = c.openWatch(ctx, request); err != nil {
				break
			}
			failure := stream.deliver(cmp.Or(watch.CheckpointEvery, checkpointEveryDefault)+silenceMax, func(message *pb.WatchResponse) bool {
				request.Since = message.Position.Token
				return yield(message, nil)
			})
			if failure == nil {
				return
			}
			if interruption := c.pool.interruption(ctx); interruption != nil {
				err = interruption
			} else if failure.isResumable() {
				c.pool.failed(stream.node)
			} else {
				err = failure
			}
		}
		yield(nil, err)
	}
}

func (w Watch) request(tenant string) (*pb.WatchRequest, error) {
	if err := refuseEmpty("token", w.since); err != nil {
		return nil, err
	}
	request := &pb.WatchRequest{Since: w.since, Kinds: w.Kinds, ObjectTypes: w.ObjectTypes}
	if w.CheckpointEvery != 0 {
		request.CheckpointEvery = durationpb.New(w.CheckpointEvery)
	}
	for _, filter := range w.Relationships {
		message, err := filter.message()
		if err != nil {
			return nil, err
		}
		request.Relationships = append(request.Relationships, message)
	}
	prepared, _, err := prepare(request, tenant)
	if err != nil {
		return nil, err
	}
	return prepared.(*pb.WatchRequest), nil
}

// watchStream is the stream from one node.
type watchStream struct {
	node  *node
	parts grpc.ClientStream
	first *pb.WatchPart
	close func()
}

// openWatch waits for the first message, so that a stream that ends earlier is a failed attempt, with backoff.
func (c *Client) openWatch(ctx context.Context, request *pb.WatchRequest) (*watchStream, error) {
	opened, err := c.run(ctx, policy{isWatch: true}, request.Tenant, func(attemptCtx context.Context, n *node) reply {
		// A node limits the calls and the unread responses of a connection, so a watch does not share one with checks.
		connection, err := c.pool.dialer.dial(n.endpoint, n.address)
		if err != nil {
			return reply{err: fromGRPC(err)}
		}
		ctx, cancel, detach := outlive(ctx, attemptCtx)
		stop := context.AfterFunc(c.pool.lifetime, cancel)
		stream := &watchStream{node: n, close: func() { stop(); cancel(); connection.Close() }}
		r := openResponses(ctx, connection, pb.Watch_WatchInParts_FullMethodName, request, nil)
		if r.err == nil {
			stream.parts = r.value.(grpc.ClientStream)
			stream.first, r.err = stream.receive()
		}
		if r.err = detach(r.err); r.err != nil {
			stream.close()
		}
		r.value = stream
		return r
	})
	if err != nil {
		return nil, err
	}
	return opened.value.(*watchStream), nil
}

// deliver yields whole commits until the stream fails or yield returns false, and then closes the stream.
func (s *watchStream) deliver(patience time.Duration, yield func(*pb.WatchResponse) bool) *Error {
	defer s.close()
	var changes []*pb.Change
	for part := s.first; ; {
		if changes = append(changes, part.Response.Changes...); !part.More {
			part.Response.Changes, changes = changes, nil
			if !yield(part.Response) {
				return nil
			}
		}
		var err *Error
		silence := time.AfterFunc(patience, s.close)
		part, err = s.receive()
		silence.Stop()
		if err != nil {
			return err
		}
	}
}

func (s *watchStream) receive() (*pb.WatchPart, *Error) {
	part := &pb.WatchPart{}
	switch err := s.parts.RecvMsg(part); {
	case err == io.EOF:
		return nil, &Error{Code: codes.Unavailable, Message: "the node ended the watch without an error status"}
	case err != nil:
		return nil, fromGRPC(err)
	case part.GetResponse().GetPosition().GetToken() == "":
		// Resuming without a token would skip changes.
		return nil, &Error{Code: codes.DataLoss, Message: "a message of the watch has no token"}
	}
	return part, nil
}
