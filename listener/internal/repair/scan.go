package repair

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// maxUnread is how old our last read of the log may be when we lock the checkpoint. If that read is older, we read the
// new events first, so that little is left to read while we hold the lock.
const maxUnread = 20 * time.Millisecond

var (
	errReconnected = errors.New("the client has reconnected")
	errNodeLags    = errors.New("the node that serves the reads has not reached the checkpoint; " +
		"read from the leader, or try again later")
)

// scan works out which events of a stream the listener has applied, so that we can rebuild its rows from just those. To
// do that, it loads the listener's checkpoints and tracks the events that come after them in the log. It also tracks
// which streams have an event that was skipped after a failure. We reuse all this from one stream to the next.
//
// It is valid for one connection only, because the next connection may lead to another node or a restored backup.
type scan struct {
	cfg        *settings.Settings
	stateStore *states.StateStore
	connection int64
	layout     checkpoints.Layout
	parts      []part // one for each partition, or a single one if the listener has no partitions
	tail       *tail
	skipped    *skippedStreams

	endOptions []eventstore.ReadOption

	// end is how far we have read the global log. The tail and skipped fields are up to date as of this position.
	end        eventstore.Checkpoint
	endReadAt  time.Time
	searchedTo eventstore.Checkpoint // how far back we have searched $all; zero once we have searched all of it
}

// part describes one partition of a listener. A listener without partitions has a single part. Each stream belongs to
// one part, whose checkpoint we lock while we recompute that stream's rows in the read model.
type part struct {
	name string

	// expected is this partition's checkpoint as we first loaded it. We track only the events after it. So if the
	// checkpoint moves back, as in a reset, the attempt to rebuild rows must fail.
	expected states.Expected
	held     *held.Log
}

// heldEvents returns the events that the listener has held (set aside) after failures. The server stores their list in
// a record that ref points to. If the node does not have that record yet, heldEvents returns errNodeLags.
func (p *part) heldEvents(ctx context.Context, ref checkpoints.HeldRef) (*held.Set, error) {
	set, err := p.held.NamedNow(ctx, ref)
	if errors.Is(err, held.ErrRecordMissing) {
		return nil, errNodeLags
	}
	return set, err
}

// newScan loads the listener's checkpoints, checks that the server has replicated that far, and reads the newer events.
func newScan(ctx context.Context, cfg *settings.Settings, stateStore *states.StateStore) (*scan, error) {
	s := &scan{
		cfg:        cfg,
		stateStore: stateStore,
		connection: cfg.Client.Transport().Connection(),
		skipped:    newSkippedStreams(cfg),
		searchedTo: eventstore.End,
		endOptions: []eventstore.ReadOption{cfg.Call(), eventstore.RawLinks()},
	}

	// We must not rebuild rows from an event that the listener has skipped after a failure. Each skip is recorded later
	// in $all, so a replica may have reached the checkpoint and still lack that record. If the listener can skip
	// events, we therefore ask the leader where $all ends.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if skipsEvents {
		s.endOptions = append(s.endOptions, eventstore.RequireLeader(true))
	}

	whole, err := stateStore.LoadWhole(ctx)
	switch {
	case err != nil:
		return nil, err
	case whole.Missing != nil: // perhaps a mistyped name; we would rebuild from zero events, deleting all rows
		return nil, fmt.Errorf("%w; check Config.Name, or run the listener first", whole.Missing)
	}

	s.layout = whole.Layout
	if s.layout.IsSplit() {
		err = s.addPartitions(ctx, &whole)
	} else {
		err = s.addPart(ctx, cfg, &whole)
	}
	if err != nil {
		return nil, err
	}

	s.tail = newTail(cfg, s.parts, s.partOf)
	err = s.readNew(ctx)
	if err != nil {
		return nil, err
	}
	return s, s.checkConnection()
}

// addPartitions adds the checkpoint of each partition to s.parts. It fails if a partition has not started yet.
func (s *scan) addPartitions(ctx context.Context, whole *states.Own) error {
	for number := range s.cfg.Partitions {
		own, err := s.stateStore.LoadPartition(ctx, number, whole)
		if err != nil {
			return err
		}

		// Refuse a partition that has not yet updated its checkpoint. A database failover can lose recent writes,
		// including the one that divided the listener into partitions. This checkpoint would then be obsolete but look
		// unchanged, and our transaction reads no other. If the partition has updated it, we are safe: the failover
		// loses that later write too, and we see the checkpoint revert.
		if own.Missing != nil || own.NeedsRaise() {
			return fmt.Errorf("partition %d has not started yet; run the listener first", number)
		}

		err = s.addPart(ctx, s.cfg.ForPartition(number), &own)
		if err != nil {
			return err
		}
	}
	return nil
}

// addPart adds a partition to s.parts, after checking that the server has replicated the log up to its checkpoint.
func (s *scan) addPart(ctx context.Context, cfg *settings.Settings, own *states.Own) error {
	err := s.checkReached(ctx, own.At)
	if err != nil {
		return err
	}

	p := part{name: cfg.CheckpointName(), expected: own.Expected(), held: held.NewLog(cfg)}
	s.parts = append(s.parts, p)

	// Cache the list of events postponed after a handler failure, to leave less to read once we lock the checkpoint.
	_, err = p.heldEvents(ctx, own.Held)
	return err
}

// checkReached verifies that the server has the events that the listener received before a checkpoint. A lagging
// replica may not have them yet, and a server restored from a backup may have different ones.
func (s *scan) checkReached(ctx context.Context, at history.Point) error {
	log := s.cfg.History(eventstore.AllStreams)
	result, err := log.Check(ctx, at.Mark)
	switch {
	case result == history.Changed:
		return errkind.Changed(err, s.cfg.Name)
	case err != nil || result == history.Same:
		return err
	case result != history.Gone:
		return errNodeLags
	}

	// We have no event ID to compare, so just check that the server's log reaches the checkpoint.
	end, err := s.cfg.EndOf(ctx, eventstore.AllStreams)
	if err != nil {
		return err
	}
	// If the checkpoint means "after event X", the log must contain X, so we compare with its last event. But "at
	// position P" can validly lie beyond the last event, so for that we need the true end of the log.
	if !at.Checkpoint.Exclusive() {
		end, err = log.End(ctx, at.Checkpoint)
		if err != nil {
			return err
		}
	}
	if ordering.After(at.Checkpoint, end) {
		return errNodeLags
	}
	return nil
}

// checkConnection returns errReconnected if the client has reconnected since the scan was created.
func (s *scan) checkConnection() error {
	if s.cfg.Client.Transport().Connection() != s.connection {
		return errReconnected
	}
	return nil
}

// partOf returns the element of s.parts for the partition that handles a stream, or the only element if the listener
// has no partitions.
func (s *scan) partOf(stream string) *part {
	if !s.layout.IsSplit() {
		return &s.parts[0]
	}
	return &s.parts[s.cfg.PartitionOf(settings.StoredKey(stream))]
}

// readNew brings s up to date with the server. It adds newly written events to s.tail. If the listener has skipped
// a failing event since the last call, it also adds that event's stream to s.skipped.
func (s *scan) readNew(ctx context.Context) error {
	s.endReadAt = time.Now()
	last, err := s.cfg.Client.LastEvent(ctx, eventstore.AllStreams, s.endOptions...)
	switch {
	case errkind.IsMissing(err): // the log is empty
		return nil
	case err != nil || last.Checkpoint() == s.end:
		return err
	}

	err = s.tail.extend(ctx, last.Checkpoint())
	if err != nil {
		return err
	}
	err = s.skipped.update(ctx)
	if err != nil {
		return err
	}

	s.end = last.Checkpoint()
	return nil
}

// prepareLock does the work that can be done before the checkpoint is locked: it reads the new events of the log, and
// checks that the listener still has the same partitions.
func (s *scan) prepareLock(ctx context.Context) error {
	if time.Since(s.endReadAt) > maxUnread {
		err := s.readNew(ctx)
		if err != nil {
			return err
		}
	}

	if !s.layout.IsSplit() {
		return nil
	}
	// Check that the listener still has the same partitions. A database failover or a call of Store.Save can undo the
	// partitioning, but leave each partition's checkpoint behind. Those leftovers no longer tell us which events the
	// read model contains.
	whole, err := s.stateStore.LoadWhole(ctx)
	if err == nil && whole.Layout != s.layout {
		return errkind.ErrCheckpointMoved
	}
	return err
}

// appliedEvents returns those events of a stream that the listener has applied to the read model. The caller must have
// locked the checkpoint. The stream is refused if one of its events was postponed or skipped after a handler failure.
// The listener left that event out on purpose, so a rebuild must not add it.
func (s *scan) appliedEvents(
	ctx context.Context, events *streamEvents, stored checkpoints.State,
) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}

	// The user can replay a skipped event at any time, even while we have the checkpoint locked. A replay first updates
	// the read model, and then clears the event's "skipped" mark. So fetch the marks before reading the read model: if
	// a mark is gone, we are sure to see the update.
	err = s.readNew(ctx)
	if err != nil {
		return nil, err
	}

	heldEvents, err := p.heldEvents(ctx, stored.Held)
	if err != nil {
		return nil, err
	}
	err = heldEvents.Blocks(eventinfo.Name{Stream: events.stream, Number: math.MaxInt64})
	if err != nil {
		return nil, rejection{fmt.Errorf("%w; fix the handler first", err)}
	}
	err = s.skipped.check(events.stream)
	if err != nil {
		return nil, err
	}

	n, err := s.tail.countPassed(events, stored.At)
	if err != nil {
		return nil, err
	}
	applied, err := events.first(ctx, n)
	if err != nil {
		return nil, err
	}
	return applied, s.checkConnection()
}
