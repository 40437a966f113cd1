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
// higher event numbers. The metadata of each event that it writes starts with {"$v":"PROJECTION:EPOCH:. So a stream has
// started over if the last event that a reader saw is gone, and the next event has another projection or epoch.

// ErrStartedOver comes with eventstore.ErrHistoryChanged if a projection writes its stream again.
var ErrStartedOver = errors.New("a projection was reset and writes its stream again")

// firstEpoch is the epoch of a projection that was never reset.
const firstEpoch = -1

// epochOf returns the ID and the epoch of the projection that wrote an event. The ID is 0 if no projection wrote it.
func epochOf(e *eventstore.ResolvedEvent) (projection, epoch int) {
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
	case m.Projection == 0: // an earlier release may have stored the fingerprint without an epoch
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
