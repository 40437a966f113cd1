package followers

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	goleak.VerifyTestMain(m)
}

// Each follower must get all events in order, whatever fails. A subscription delivers each event once. A listener
// handles each event at least once, and its checkpoint never covers an event that was not handled.
func TestFollowersUnderFire(t *testing.T) {
	Test(t, Kinds(), 3)
}
