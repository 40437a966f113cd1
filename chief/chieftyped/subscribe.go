package chieftyped

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Revision is an event of an entity together with the resulting state.
type Revision[S proto.Message] struct {
	Event *anypb.Any
	State S
	Meta  *chiefpb.MetaData
}

// Subscribe returns the revisions of an entity, oldest first and starting at revision from, and then waits for new ones
// until ctx is done. The entity does not have to exist yet. To receive only new revisions, set from to the current
// revision plus 1.
//
// After UNAVAILABLE, as caused by a lost connection, Subscribe retries with backoff and resumes after the last
// revision. It does the same while the service is too short of memory for the subscription. Any other error ends the
// sequence, such as OUT_OF_RANGE if a restore has replaced that revision, or a later one was removed.
//
// Unless the service sets chief.Config.Subscriptions, the code is UNIMPLEMENTED. Chief of State does not support this
// method.
func (c *Client[S]) Subscribe(ctx context.Context, id string, from uint32, opts ...grpc.CallOption) iter.Seq2[Revision[S], error] {
	opts = slices.Clone(opts) // the iterator uses the options after Subscribe has returned

	return func(yield func(Revision[S], error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel() // closes the gRPC stream

		retry := backoff.NewExponentialBackOff(
			backoff.WithInitialInterval(100*time.Millisecond), backoff.WithMaxInterval(5*time.Second), backoff.WithMaxElapsedTime(0),
		)
		// last is the most recently delivered event. Each retry fetches it again and compares the two. A difference
		// means that the server has lost events, for example by being restored from a backup.
		var last *chiefpb.Revision
		err := backoff.Retry(func() error {
			isRepeating := last != nil
			stream, err := chiefpb.NewSubscriptionServiceClient(c.conn).Subscribe(ctx, &chiefpb.SubscribeRequest{EntityId: id, FromRevision: &from}, opts...)
			for err == nil {
				var r *chiefpb.SubscribeResponse
				if r, err = stream.Recv(); err != nil {
					break
				}

				next := Revision[S]{Event: r.GetRevision().GetEvent(), Meta: r.GetRevision().GetMeta()}
				if r.GetRevision() == nil {
					continue
				}
				isRepeating = false
				if proto.Equal(r.GetRevision(), last) {
					continue
				}
				if last != nil && next.Meta.GetRevisionNumber() == from {
					return backoff.Permanent(status.Errorf(codes.OutOfRange, "revision %d of %q was lost and replaced: subscribe from the start", from, id))
				}

				retry.Reset()
				last = proto.CloneOf(r.GetRevision())
				from = next.Meta.GetRevisionNumber()
				next.State, err = unpack[S]("state", r.GetRevision().GetState())
				if err == nil && !yield(next, nil) {
					return nil
				}
			}

			s := status.Convert(err)
			if isRepeating && s.Code() == codes.OutOfRange { // last was removed, which is no loss, so ask only for later ones
				last = nil
				from++
				return err
			}

			// Retry RESOURCE_EXHAUSTED only if it has details, which means that the service is short of memory. Without
			// details, gRPC itself has rejected an oversized message, and would do so again.
			isShortOfMemory := s.Code() == codes.ResourceExhausted && len(s.Details()) > 0
			if s.Code() == codes.Unavailable || isShortOfMemory {
				return err
			}
			return backoff.Permanent(err)
		}, backoff.WithContext(retry, ctx))
		if err != nil {
			yield(Revision[S]{}, err)
		}
	}
}
