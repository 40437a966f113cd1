package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/goeventstore/eventstore"
)

// When a server-side projection is reset or recreated, it truncates its output streams and writes them again with
// higher event numbers. A reader must not take these for new events. It can tell because the last event that it saw is
// gone, and the next one comes from a different run of the projection.

// ErrStartedOver comes with eventstore.ErrHistoryChanged if a projection writes its stream again.
var ErrStartedOver = errors.New("a projection was reset and writes its stream again")

// firstEpoch is the epoch of a projection that was never reset.
const firstEpoch = -1

// epochOf returns the ID and the epoch of the projection that wrote an event. The ID is 0 if no projection wrote it.
func epochOf(e *eventstore.ResolvedEvent) (projection, epoch int) {
	// A projection starts each event's metadata with `{"$v":"ID:EPOCH:`, where the epoch changes at every reset.
	version, isStamped := bytes.CutPrefix(e.Original().Metadata, []byte(`{"$v":"`))
	if !isStamped || e.All {
		return 0, 0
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
	// Resetting a projection makes it write its old output again. Here we cannot tell whether a reset came before or
	// after the previous event, so ask for a check if there has ever been one.
	case m.Projection == 0: // the previous event's projection is unknown, as when an older release did not record it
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
	if result != Same {
		return fmt.Errorf("%w: %w: %q starts over at event %d",
			eventstore.ErrHistoryChanged, ErrStartedOver, s.Name, next.Original().Number)
	}

	m.Projection, m.Epoch = epochOf(next)
	return nil
}
