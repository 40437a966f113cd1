package chieftyped_test

import (
	"cmp"
	"context"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chieftest"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// unstable is a connection whose streams end after a number of messages. Each second call fails at once, because
// the service has no memory for it.
type unstable struct {
	*grpc.ClientConn
	calls int
}

var errLost = status.Error(codes.Unavailable, "the connection is lost")

func (u *unstable) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if u.calls++; u.calls%2 == 0 {
		full, err := status.New(codes.ResourceExhausted, "try again later").WithDetails(
			&errdetails.ErrorInfo{Domain: chief.ErrorDomain, Reason: chief.ReasonNotStored})
		return nil, cmp.Or(err, full.Err())
	}
	stream, err := u.ClientConn.NewStream(ctx, desc, method, opts...)
	return &unstableStream{stream, 4}, err
}

type unstableStream struct {
	grpc.ClientStream
	messages int
}

func (s *unstableStream) RecvMsg(m any) error {
	if s.messages--; s.messages < 0 {
		return errLost
	}
	return s.ClientStream.RecvMsg(m)
}

func TestSubscribe(t *testing.T) {
	conn := &unstable{ClientConn: chieftest.Run(t, chief.Config{Writer: counter, Subscriptions: true})}
	numbers := chieftyped.NewClient[*wrapperspb.Int64Value](conn)
	send := func() {
		_, _, err := numbers.ProcessCommand(t.Context(), "7", wrapperspb.Int64(2))
		require.NoError(t, err)
	}
	for range 3 {
		send()
	}
	revision := uint32(2)
	for r, err := range numbers.Subscribe(t.Context(), "7", revision) {
		require.NoError(t, err)
		require.Equal(t, revision, r.Meta.GetRevisionNumber())
		require.Equal(t, int64(2*revision), r.State.GetValue())
		require.True(t, r.Event.MessageIs(r.State))
		if revision++; revision > 7 {
			break
		}
		send()
	}
	require.Equal(t, 5, conn.calls, "three subscriptions with three revisions each, of which a later one repeats the first")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for r, err := range numbers.Subscribe(ctx, "7", revision) {
		if err != nil {
			require.Equal(t, codes.Canceled, status.Code(err), err)
			break
		}
		require.Equal(t, revision, r.Meta.GetRevisionNumber())
		cancel()
	}
}

// restored is a connection whose first stream ends after one revision. Later ones reach another service.
type restored struct {
	*grpc.ClientConn
	backup *grpc.ClientConn
}

func (r *restored) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := r.ClientConn.NewStream(ctx, desc, method, opts...)
	if r.ClientConn == r.backup {
		return stream, err
	}
	r.ClientConn = r.backup
	return &unstableStream{stream, 2}, err
}

func TestSubscribeEndsAfterARestore(t *testing.T) {
	cfg := chief.Config{Writer: counter, Subscriptions: true}
	conn := &restored{chieftest.Run(t, cfg), chieftest.Run(t, cfg)}
	for i, to := range []*grpc.ClientConn{conn.ClientConn, conn.backup, conn.backup} {
		_, _, err := chieftyped.NewClient[*wrapperspb.Int64Value](to).ProcessCommand(t.Context(), "7", wrapperspb.Int64(int64(i+1)))
		require.NoError(t, err)
	}
	for r, err := range chieftyped.NewClient[*wrapperspb.Int64Value](conn).Subscribe(t.Context(), "7", 1) {
		if err != nil {
			require.Equal(t, codes.OutOfRange, status.Code(err), err)
		} else {
			require.EqualValues(t, 1, r.State.GetValue())
		}
	}
}

// The client asks for its last revision again, which it does not need.
func TestSubscribeResumesAfterItsLastRevisionWasRemoved(t *testing.T) {
	for firstKept, want := range map[int64]codes.Code{3: codes.OK, 4: codes.OutOfRange} {
		client := eventstoretest.Run(t).Client(t)
		conn := &unstable{ClientConn: chieftest.RunOn(t, client, chief.Config{Writer: counter, Subscriptions: true})}
		numbers := chieftyped.NewClient[*wrapperspb.Int64Value](conn)
		for range 5 {
			_, _, err := numbers.ProcessCommand(t.Context(), "7", wrapperspb.Int64(2))
			require.NoError(t, err)
		}

		for r, err := range numbers.Subscribe(t.Context(), "7", 1) {
			if r.Meta.GetRevisionNumber() == 3 { // the connection is lost after this one
				require.NoError(t, client.TruncateBefore(t.Context(), "test-7", firstKept))
			}
			if err != nil || r.Meta.GetRevisionNumber() > 3 {
				require.Equal(t, want, status.Code(err), err)
				break
			}
		}
	}
}

func TestSubscriptionsThatFail(t *testing.T) {
	conn := chieftest.Run(t, chief.Config{Writer: counter, Subscriptions: true})
	_, _, err := chieftyped.NewClient[*wrapperspb.Int64Value](conn).ProcessCommand(t.Context(), "7", wrapperspb.Int64(2))
	require.NoError(t, err)
	texts := chieftyped.NewClient[*wrapperspb.StringValue](conn)
	for id, code := range map[string]codes.Code{"": codes.InvalidArgument, "7": codes.Internal} {
		require.Equal(t, []codes.Code{code}, codesOf(texts.Subscribe(t.Context(), id, 0)))
	}
	require.Equal(t, []codes.Code{codes.ResourceExhausted}, codesOf(texts.Subscribe(t.Context(), "7", 0, grpc.MaxCallRecvMsgSize(20))))
}

func codesOf[T any](elements iter.Seq2[T, error]) (all []codes.Code) {
	for _, err := range elements {
		all = append(all, status.Code(err))
	}
	return all
}

// optionRecorder is a connection that keeps the options of its last stream, and refuses the stream.
type optionRecorder struct {
	chieftest.Fake
	opts []grpc.CallOption
}

func (r *optionRecorder) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	r.opts = opts
	return r.Fake.NewStream(ctx, desc, method, opts...)
}

func TestSubscribeDoesNotUseTheOptionsOfALaterCall(t *testing.T) {
	conn := new(optionRecorder)
	opts := []grpc.CallOption{grpc.MaxCallRecvMsgSize(1)}
	revisions := chieftyped.NewClient[*wrapperspb.Int64Value](conn).Subscribe(t.Context(), "7", 1, opts...)
	opts[0] = grpc.MaxCallRecvMsgSize(2)

	for _, err := range revisions {
		require.Equal(t, codes.Unimplemented, status.Code(err))
	}
	require.Contains(t, conn.opts, grpc.MaxCallRecvMsgSize(1))
}
