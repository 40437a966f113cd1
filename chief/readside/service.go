package readside

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/unary"
)

const managerName = "chief_of_state.v1.ReadSideManagerService"

// Register registers the ReadSideManagerService of Chief of State with a gRPC server, along with the ReadSideService
// and CompactionService of package chiefpb. Any process can manage the shards of all processes. The services do no
// authentication, so anyone who can reach the server can call them.
func (r *ReadSides) Register(server grpc.ServiceRegistrar) {
	server.RegisterService(&grpc.ServiceDesc{ServiceName: managerName, HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{
		method("GetLatestOffset", func(ctx context.Context, q *chiefpb.GetLatestOffsetRequest) (*chiefpb.GetLatestOffsetResponse, error) {
			offsets, err := r.offsets(ctx, q.GetReadSideId(), AllShards)
			return &chiefpb.GetLatestOffsetResponse{Offsets: offsets}, err
		}),
		method("GetLatestOffsetByShard", func(ctx context.Context, q *chiefpb.GetLatestOffsetByShardRequest) (*chiefpb.GetLatestOffsetByShardResponse, error) {
			offsets, err := r.offsets(ctx, q.GetReadSideId(), requestedNumber(q.GetClusterShardNumber()))
			if err != nil {
				return nil, err
			}
			return &chiefpb.GetLatestOffsetByShardResponse{Offsets: offsets[0]}, nil
		}),
		allShardsMethod("PauseReadSide", r.Pause), oneShardMethod("PauseReadSideByShard", r.Pause),
		allShardsMethod("ResumeReadSide", r.Resume), oneShardMethod("ResumeReadSideByShard", r.Resume),
		allShardsMethod("RestartReadSide", r.Restart), oneShardMethod("RestartReadSideByShard", r.Restart),
		allShardsMethod("SkipOffset", r.Skip), oneShardMethod("SkipOffsetByShard", r.Skip),
	}}, r)
	chiefpb.RegisterReadSideServiceServer(server, &readSideServer{sides: r})
	chiefpb.RegisterCompactionServiceServer(server, &readSideServer{sides: r})
}

// allShardsMethod builds a gRPC method that applies do to all shards of a read side.
func allShardsMethod(name string, do func(ctx context.Context, id string, number int) error) grpc.MethodDesc {
	return method(name, func(ctx context.Context, q *chiefpb.ReadSideRequest) (*chiefpb.ReadSideResponse, error) {
		err := do(ctx, q.GetReadSideId(), AllShards)
		return &chiefpb.ReadSideResponse{Successful: err == nil}, err
	})
}

// oneShardMethod builds a gRPC method that applies do to the shard named in the request.
func oneShardMethod(name string, do func(ctx context.Context, id string, number int) error) grpc.MethodDesc {
	return method(name, func(ctx context.Context, q *chiefpb.ReadSideByShardRequest) (*chiefpb.ReadSideResponse, error) {
		err := do(ctx, q.GetReadSideId(), requestedNumber(q.GetClusterShardNumber()))
		return &chiefpb.ReadSideResponse{Successful: err == nil}, err
	})
}

// requestedNumber converts a request's shard number to an int. It caps the number, so that a huge value cannot overflow
// to -1, which would select all shards.
func requestedNumber(n uint64) int { return int(min(n, 1<<30)) }

// method builds a gRPC method of the ReadSideManagerService that calls do and converts its error to a gRPC status.
func method[Q, R any](name string, do func(context.Context, *Q) (*R, error)) grpc.MethodDesc {
	return unary.Method(managerName, name, func(ctx context.Context, in *Q) (*R, error) {
		out, err := do(ctx, in)
		return out, statusError(err)
	})
}

func (r *ReadSides) offsets(ctx context.Context, id string, number int) ([]*chiefpb.ReadSideOffset, error) {
	shards, err := r.shards(id, number)
	if err != nil {
		return nil, err
	}

	a, err := withReplyTimeout(ctx, r.control.read)
	if err != nil {
		return nil, err
	}

	offsets := make([]*chiefpb.ReadSideOffset, len(shards))
	for i, s := range shards {
		offsets[i] = &chiefpb.ReadSideOffset{ClusterShardNumber: uint64(s.number)}
		if !r.hasStarted(a, id) {
			continue
		}
		at, err := r.savedCheckpoint(ctx, a, s)
		if err != nil {
			return nil, err
		}
		offsets[i].Offset = offsetOf(at)
	}
	return offsets, nil
}

// readSideServer implements the gRPC services ReadSideService and CompactionService.
type readSideServer struct {
	chiefpb.UnimplementedReadSideServiceServer
	chiefpb.UnimplementedCompactionServiceServer

	sides *ReadSides
}

func (s *readSideServer) ListShards(ctx context.Context, q *chiefpb.ListShardsRequest) (*chiefpb.ListShardsResponse, error) {
	shards, err := s.sides.List(ctx, q.GetReadSideId())
	return &chiefpb.ListShardsResponse{Shards: shards}, statusError(err)
}

func (s *readSideServer) MoveToEnd(ctx context.Context, q *chiefpb.MoveToEndRequest) (*chiefpb.MoveToEndResponse, error) {
	return &chiefpb.MoveToEndResponse{}, statusError(s.sides.MoveToEnd(ctx, q.GetReadSideId(), AllShards))
}

func (s *readSideServer) ListSkipped(ctx context.Context, q *chiefpb.ListSkippedRequest) (*chiefpb.ListSkippedResponse, error) {
	limit := cmp.Or(int(min(q.GetLimit(), 1000)), 100)
	events, err := s.sides.Skipped(ctx, q.GetReadSideId(), limit)
	return &chiefpb.ListSkippedResponse{Events: events}, statusError(err)
}

func (s *readSideServer) ReplaySkipped(ctx context.Context, q *chiefpb.ReplaySkippedRequest) (*chiefpb.ReplaySkippedResponse, error) {
	handled, failed, err := s.sides.Replay(ctx, q.GetReadSideId())
	return &chiefpb.ReplaySkippedResponse{Handled: uint32(handled), Failed: uint32(failed)}, statusError(err)
}

func (s *readSideServer) ForgetReadSide(ctx context.Context, q *chiefpb.ForgetReadSideRequest) (*chiefpb.ForgetReadSideResponse, error) {
	return &chiefpb.ForgetReadSideResponse{}, statusError(s.sides.Forget(ctx, q.GetReadSideId()))
}

func statusError(err error) error {
	if err == nil {
		return nil
	}

	code := codes.Internal
	switch {
	case errors.Is(err, ErrUnknownReadSide):
		code = codes.NotFound
	case errors.Is(err, ErrUnknownShard):
		code = codes.InvalidArgument
	case errors.Is(err, ErrNothingFails), errors.Is(err, ErrInUse), errors.Is(err, errNotStarted):
		code = codes.FailedPrecondition
	case errors.Is(err, errNoReply), errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	case errors.Is(err, context.Canceled):
		code = codes.Canceled
	case eventstore.Retryable(err), errors.Is(err, eventstore.ErrClosed):
		code = codes.Unavailable
	}
	return status.Error(code, err.Error())
}
