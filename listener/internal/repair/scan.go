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

// scan caches what one call of Repair or Verify has read, so that its transactions need not read it again. It holds the
// listener's checkpoints from when the scan was created, and the positions of the events after them. It also lists the
// streams in which the listener has skipped a failed event.
//
// A scan is valid for one connection only, because the next connection may lead to another node or a restored backup.
type scan struct {
	cfg        *settings.Settings
	stateStore *states.StateStore
	connection int64
	layout     checkpoints.Layout
	parts      []part // one for each partition, or a single one if the listener has no partitions
	tail       *tail
	skipped    *skippedStreams

	endOptions []eventstore.ReadOption

	// end is the end of $all when readNew last read it. The fields tail and skipped cover all events up to there.
	end        eventstore.Checkpoint
	endReadAt  time.Time
	searchedTo eventstore.Checkpoint // where findInLog resumes reading $all backward; Start if nothing is left
}

// part is the checkpoint of one partition, or the only checkpoint of an unpartitioned listener. To rebuild a stream, we
// lock the part that covers that stream.
type part struct {
	name string

	// expected is the state that newScan loaded for the named checkpoint. The stored checkpoint may later move back
	// before expected.At, as in a reset. An attempt to rebuild a stream with this scan then fails.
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

// newScan loads the listener's checkpoints, checks that the node has reached them, and reads the log after them.
func newScan(ctx context.Context, cfg *settings.Settings, stateStore *states.StateStore) (*scan, error) {
	s := &scan{
		cfg:        cfg,
		stateStore: stateStore,
		connection: cfg.Client.Transport().Connection(),
		skipped:    newSkippedStreams(cfg),
		searchedTo: eventstore.End,
		endOptions: []eventstore.ReadOption{cfg.Call(), eventstore.RawLinks()},
	}

	// If the listener skips failed events, ask the leader for the end of $all. We must know of every skipped event, and
	// the listener records each skip by appending another event. That record is later in $all than the skipped event.
	// So a follower may have replicated everything up to the checkpoint, and still lack the record.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if skipsEvents {
		s.endOptions = append(s.endOptions, eventstore.RequireLeader(true))
	}

	whole, err := stateStore.LoadWhole(ctx)
	switch {
	case err != nil:
		return nil, err
	case whole.Missing != nil: // no checkpoint: the name may be mistyped, and a repair would delete all rows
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

		// Refuse a partition that has not started. Until it starts, a database failover can still undo the split into
		// partitions. We would then rebuild rows against a checkpoint that no longer applies. We would not notice,
		// because a rebuild locks and reads only this partition's checkpoint, which would look unchanged.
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

// addPart adds a checkpoint to s.parts, after checking that the node has reached it.
func (s *scan) addPart(ctx context.Context, cfg *settings.Settings, own *states.Own) error {
	err := s.checkReached(ctx, own.At)
	if err != nil {
		return err
	}

	p := part{name: cfg.CheckpointName(), expected: own.Expected(), held: held.NewLog(cfg)}
	s.parts = append(s.parts, p)

	// Read the held (set-aside) events now, so that we read only later changes while the checkpoint is locked.
	_, err = p.heldEvents(ctx, own.Held)
	return err
}

// checkReached verifies that the server node has the events before a checkpoint. They must also be the same events that
// the listener has received.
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

	// There is no event ID to compare, so compare positions. If the checkpoint means "after event X", the node must
	// have X. Otherwise, the node's log must reach the checkpoint's position.
	end, err := s.cfg.EndOf(ctx, eventstore.AllStreams)
	if err != nil {
		return err
	}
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

// readNew reads the events that were added to the log since the last call, and the new records of skipped events.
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
	// Check that the listener is still split into the same partitions. The split is recorded in its top-level
	// checkpoint, which Store.Save can overwrite and a failover can roll back. The partitions' own checkpoints then
	// stay in the store, but no longer say which events the read model's rows contain.
	whole, err := s.stateStore.LoadWhole(ctx)
	if err == nil && whole.Layout != s.layout {
		return errkind.ErrCheckpointMoved
	}
	return err
}

// appliedEvents returns the events of a stream that are before the locked checkpoint. The stream's rows should reflect
// exactly these events. It rejects a stream with a held (set-aside) or skipped event, because the listener has left
// that event out of the rows on purpose.
func (s *scan) appliedEvents(
	ctx context.Context, events *streamEvents, stored checkpoints.State,
) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}

	// Look for skipped events before we read any rows, because ReplayFailed can run despite our lock. ReplayFailed
	// first commits an event's rows, and then removes the record that marks the event as skipped. So if that record is
	// gone, the rows are already there.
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
