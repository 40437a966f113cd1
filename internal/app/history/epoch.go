package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/goeventstore/eventstore"
)

// This file detects the reset of a projection, a server-side job that writes derived streams. After a reset, the job
// writes its old output again under higher event numbers, and readers must not mistake that for new events.
// Deleting a projection and creating it again counts as a reset too.

// ErrStartedOver means that a projection is rewriting its stream. It is wrapped alongside eventstore.ErrHistoryChanged.
var ErrStartedOver = errors.New("a projection was reset and writes its stream again")

// firstEpoch identifies a projection's first run. Each reset starts another run, with a new number called its epoch.
const firstEpoch = -1

// epochOf returns which projection wrote an event, and in which run. Each reset starts a new run, or epoch.
func epochOf(e *eventstore.ResolvedEvent) (projection, epoch int) {
	// A projection starts each event's metadata with `{"$v":"ID:EPOCH:`, where the epoch changes at every reset.
	version, isStamped := bytes.CutPrefix(e.Original().Metadata, []byte(`{"$v":"`))
	if !isStamped || e.All {
		return 0, 0 // not a projection's event, or read from $all, where we don't look for resets
	}
	return parseEpoch(version)
}

func parseEpoch(text []byte) (projection, epoch int) {
	first, rest, _ := bytes.Cut(text, []byte(":"))
	second, _, _ := bytes.Cut(rest, []byte(":"))
	projection, _ = strconv.Atoi(string(first))
	epoch, err := strconv.Atoi(string(second))
	if err != nil {
		return 0, 0
	}
	return projection, epoch
}

// MayStartOver reports whether CheckEpoch needs a request before a reader can continue from fingerprint m to next.
func MayStartOver(m *Fingerprint, next *eventstore.ResolvedEvent) bool {
	projection, epoch := epochOf(next)
	switch {
	case projection == 0 || m.IsZero():
		return false
	case m.Projection == 0:
		// We have no record of which projection, if any, wrote the previous event (older releases did not save that).
		// So play safe: if this projection has ever been reset, assume that it may have happened just now.
		return epoch != firstEpoch
	default:
		return projection != m.Projection || epoch != m.Epoch
	}
}

// CheckEpoch returns ErrStartedOver if the stream starts over between fingerprint m and the next event. Otherwise m
// gets the epoch of that event.
func (s Stream) CheckEpoch(ctx context.Context, m *Fingerprint, next *eventstore.ResolvedEvent) error {
	if !MayStartOver(m, next) {
		return nil
	}

	result, err := s.Check(ctx, *m)
	if err != nil {
		return err
	}
	// The last event that we read is no longer in the stream. Report that as a reset of the projection that writes the
	// stream, because a reset deletes the projection's old output.
	if result != Same {
		return fmt.Errorf("%w: %w: %q starts over at event %d",
			eventstore.ErrHistoryChanged, ErrStartedOver, s.Name, next.Original().Number)
	}
	m.Projection, m.Epoch = epochOf(next)
	return nil
}
