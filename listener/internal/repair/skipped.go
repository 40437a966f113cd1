package repair

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/skipped"
)

// skippedStreams knows which streams have an event that ReplayFailed is going to apply, so that a repair would apply it twice. It reads
// each record once, and so goes on refusing a stream that is replayed during the job.
type skippedStreams struct {
	cfg     *settings.Settings
	records string // the stream with the records
	options []eventstore.ReadOption
	next    eventstore.Checkpoint
	events  map[string]int64 // the number of a skipped event, by its stream
}

func newSkippedStreams(cfg *settings.Settings, isForRepair bool) *skippedStreams {
	s := &skippedStreams{cfg: cfg, records: skipped.NewLog(cfg).Stream(), options: cfg.ReadOptions(), events: make(map[string]int64)}
	// A record comes later in the log than its event, so a follower can have reached the checkpoint and still lack it.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if isForRepair && skipsEvents {
		s.options = append(s.options, eventstore.RequireLeader(true))
	}
	return s
}

// update reads the new records.
func (s *skippedStreams) update(ctx context.Context) error {
	for record, err := range skipped.Records(ctx, s.cfg.Client, s.records, s.next, s.options) {
		if errors.Is(err, eventstore.ErrAccessDenied) && s.cfg.OnFailure.Stream == "" { // such a listener needs no access
			return nil
		}
		if err != nil {
			return fmt.Errorf("look for skipped events: %w", err)
		}
		if record.Listener == s.cfg.Name && !record.IsVoid {
			s.events[strings.Clone(record.Stream)] = record.Number
		}
		s.next = record.Event.Checkpoint()
	}
	return nil
}

// check is called under the lock, because the listener stores a record before its checkpoint passes the event.
func (s *skippedStreams) check(ctx context.Context, stream string) error {
	err := s.update(ctx)
	if err != nil {
		return err
	}
	number, isSkipped := s.events[stream]
	if isSkipped {
		return refusal{fmt.Errorf("%w: %d@%s is recorded in %q; call ReplayFailed first", errkind.ErrGivenUp, number, stream, s.records)}
	}
	return nil
}
