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

// maxUnread keeps the time for which we lock the listener's checkpoint short. Under that lock we must read all events
// that are new in $all. So if our last read of $all is older than maxUnread, we read it again just before locking.
const maxUnread = 20 * time.Millisecond

var (
	errReconnected = errors.New("the client has reconnected")
	errNodeLags    = errors.New("the node that serves the reads has not reached the checkpoint; " +
		"read from the leader, or try again later")
)

// scan works out which events the listener has applied to the read model, so that a repair can reapply exactly those.
// They are the events before the checkpoint, except any that were skipped or postponed after a failure. Finding them
// takes many reads, so all streams of a repair share one scan. After a reconnect we need a new scan, because we may
// then be talking to another node or to a restored backup.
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

// part is one partition of the listener, or the entire listener if there are no partitions. Each part has a checkpoint.
// We lock that checkpoint while we recompute a stream's rows, to keep the listener from changing those rows.
type part struct {
	name string
	// expected is the checkpoint at the start of the scan. If we later find an earlier one, the listener was rewound.
	expected states.Expected
	held     *held.Log
}

// heldEvents loads the list of events that await a retry. The list is always written before a checkpoint refers to it.
// So if the server does not have the list, we assume that it is a lagging replica, and return errNodeLags.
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

	// A listener that skips a failed event writes a record of the skip later in the log. A lagging replica may have the
	// event but not yet that record, and we would then apply an event that the listener has skipped. So if the listener
	// may skip events, ask the cluster's leader where the log ends.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if skipsEvents {
		s.endOptions = append(s.endOptions, eventstore.RequireLeader(true))
	}

	whole, err := stateStore.LoadWhole(ctx)
	switch {
	case err != nil:
		return nil, err
	case whole.Missing != nil: // a repair deletes rows and reapplies events up to the checkpoint, so it needs one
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

		// We lock only the partition's checkpoint, so that checkpoint must reveal whether a database failover has
		// undone the partitioning. It does so only if the partition has saved it since, because a failover that loses
		// one commit loses all later ones too. See "Partitions: epochs" in docs/maintainers/listener.md.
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
	// Cache the list of events that await a retry now. Later we lock the checkpoint, and a read would block the
	// listener.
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
	// A checkpoint that is a plain log offset may lie beyond the last event, among the server's internal records. So
	// compare it with the end of those records, or we would mistake an up-to-date server for a lagging replica.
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

// partOf returns the partition that handles a stream, or the entry for the whole listener if it has no partitions.
func (s *scan) partOf(stream string) *part {
	if !s.layout.IsSplit() {
		return &s.parts[0]
	}
	return &s.parts[s.cfg.PartitionOf(settings.StoredKey(stream))]
}

// readNew reads the events added to $all since the previous call, and brings s.tail and s.skipped up to date.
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

// prepareLock catches up with $all before we lock the listener's checkpoint, so little is left to read under the lock.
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

// appliedEvents returns the events of a stream that lie before the listener's checkpoint, and so are in the read model.
// The checkpoint also moves past events that were skipped or postponed after a failure, although those were never
// applied. So it returns an error if the stream has such an event. The caller must have locked the checkpoint.
func (s *scan) appliedEvents(
	ctx context.Context, events *streamEvents, stored checkpoints.State,
) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	// Fail if the checkpoint has moved back since the scan began, as we count all events before the old one as applied.
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}

	// The user may be replaying a skipped event right now, because our lock does not prevent that. A replay first
	// updates the rows, and then takes the event off the list of skipped events. So refresh that list before we read
	// any rows. If the event is no longer listed, the rows that we read are sure to include its effect.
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
