package followers

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	overgrpc.LeaveOut("tests/internal/followers")
	goleak.VerifyTestMain(m)
}

// Each follower must get all events in order, whatever fails. A subscription delivers each event once. A listener
// handles each event at least once, and its checkpoint never covers an event that was not handled.
func TestFollowersUnderFire(t *testing.T) {
	Test(t, Kinds(), testenv.ByLane(1, 3))
}

// This test runs one seed over gRPC. The step grpc of .ci/run runs many.
func TestOverGRPC(t *testing.T) { overgrpc.Run(t, 1, TestFollowersUnderFire) }
