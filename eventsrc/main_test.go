package eventsrc_test

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	overgrpc.LeaveOut("eventsrc")
	goleak.VerifyTestMain(m)
}
