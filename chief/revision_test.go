package chief

import (
	"context"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// echo is a Writer whose events and states are the commands.
type echo struct{}

func (echo) HandleCommand(_ context.Context, command, _ *anypb.Any, _ *chiefpb.MetaData) ([]*anypb.Any, error) {
	return []*anypb.Any{command}, nil
}

func (echo) HandleEvent(_ context.Context, event, _ *anypb.Any, _ *chiefpb.MetaData) (*anypb.Any, error) {
	return event, nil
}

// After the largest revision number, the next one would be 0, and the entity would seem to be new.
func TestTheLargestRevision(t *testing.T) {
	s := &Service{cfg: Config{Writer: echo{}, MaxStateBytes: defaultStateBytes}}
	c := &command{ProcessCommandRequest: &chiefpb.ProcessCommandRequest{Command: &anypb.Any{TypeUrl: "a"}}, states: reservation{budget: &newMemory(0).states}}
	last, _, err := s.handle(t.Context(), entity{last: math.MaxUint32 - 2}, c)
	require.NoError(t, err)
	require.Equal(t, uint32(math.MaxUint32), last.meta.GetRevisionNumber())
	_, _, err = s.handle(t.Context(), last, c)
	require.Equal(t, codes.FailedPrecondition, status.Code(err))
}
