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

// maxUnread is how stale our view of the log may be when we lock the listener's checkpoint. The listener is blocked
// while we catch up with the log under that lock, so if our view is older, we do most of that reading beforehand.
const maxUnread = 20 * time.Millisecond

var (
	errReconnected = errors.New("the client has reconnected")
	errNodeLags    = errors.New("the node that serves the reads has not reached the checkpoint; " +
		"read from the leader, or try again later")
)

// scan works out which events the listener has applied to the read model, so that a repair can reapply exactly those.
// An event is not applied if it comes after the listener's checkpoint, or was skipped or postponed after a failure.
// Finding these takes many reads, so one scan serves all the streams that we repair. It is valid for one connection
// only, because the next connection may lead to another node or a restored backup.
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

// part is a partition, or the whole listener if it has no partitions. Each stream belongs to one part. While we
// recompute a stream's rows in the read model, we lock that part's checkpoint to keep the listener from changing them.
type part struct {
	name string
	// expected is the checkpoint as we first loaded it. It lets us notice if the listener is rewound while we work.
	expected states.Expected
	held     *held.Log
}

// heldEvents loads the list of events that await a retry after a handler error; ref says where it is stored. If the
// list is missing, we assume that we are reading from a replica that lags, and return errNodeLags.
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

	// If the listener may skip events that its handler fails on, ask the cluster's leader where the log ends. Each skip
	// is recorded in the log, some time after the event. A lagging replica could show us the event without that record.
	// We would then take the event for handled, and wrongly apply it to the read model.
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

func (s *scan) addPartitions(ctx context.Context, whole *states.Own) error {
	for number := range s.cfg.Partitions {
		own, err := s.stateStore.LoadPartition(ctx, number, whole)
		if err != nil {
			return err
		}

		// Require each partition to have saved its checkpoint since the listener was partitioned. If a database
		// failover undoes the partitioning, that save is lost too, which is how we notice.
		// See "Partitions: epochs" in docs/maintainers/listener.md.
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

func (s *scan) addPart(ctx context.Context, cfg *settings.Settings, own *states.Own) error {
	err := s.checkReached(ctx, own.At)
	if err != nil {
		return err
	}

	p := part{name: cfg.CheckpointName(), expected: own.Expected(), held: held.NewLog(cfg)}
	s.parts = append(s.parts, p)
	// This call only warms a cache. We need the result again while we block the listener, which must be brief.
	_, err = p.heldEvents(ctx, own.Held)
	return err
}

// checkReached verifies that the server has the events that the listener received before a checkpoint. A lagging
// replica may not have them yet, and a server restored from a backup may have different ones.
func (s *scan) checkReached(ctx context.Context, at history.Point) error {
	log := s.cfg.History(eventstore.AllStreams)
	result, err := log.Check(ctx, at.Fingerprint)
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
	// A checkpoint that is a raw log offset may validly point past the last event, into the server's hidden records.
	// Count those as part of the log, or we would mistake this server for a lagging replica.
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

func (s *scan) checkConnection() error {
	if s.cfg.Client.Transport().Connection() != s.connection {
		return errReconnected
	}
	return nil
}

// partOf returns the part to which a stream belongs.
func (s *scan) partOf(stream string) *part {
	if !s.layout.IsSplit() {
		return &s.parts[0]
	}
	return &s.parts[s.cfg.PartitionOf(settings.StoredKey(stream))]
}

// readNew records the events written since the last call, and the streams in which the listener has skipped an event.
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

// prepareLock reads the log's new events before we lock the checkpoint, so that we block the listener only briefly.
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
	// Fail if the listener's partitioning has changed since we loaded it, say through a database failover or a manual
	// Store.Save. Otherwise we would rely on checkpoints that the listener no longer uses.
	whole, err := s.stateStore.LoadWhole(ctx)
	if err == nil && whole.Layout != s.layout {
		return errkind.ErrCheckpointMoved
	}
	return err
}

// appliedEvents returns those events of a stream that the listener has applied to the read model. The caller must have
// locked the checkpoint. It returns an error if the listener has skipped or postponed any event of this stream after a
// handler failure. Such an event lies before the checkpoint, so it would be mistaken for an applied one.
func (s *scan) appliedEvents(
	ctx context.Context, events *streamEvents, stored checkpoints.State,
) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	// Fail if the listener was rewound or reset since we loaded its checkpoint, or we could apply too many events.
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}

	// Refresh the list of skipped events, and do so before reading any rows. Despite our lock, the user may be
	// replaying a skipped event, which updates the rows and then takes the event off the list. In this order, we see
	// either the event on the list or its effect on the rows.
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
