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
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// maxUnread is how stale our view of the global log may be when we lock the listener's checkpoint. If it is older, we
// catch up first. Otherwise we would have more to read while holding the lock, which blocks the listener.
const maxUnread = 20 * time.Millisecond

var (
	errReconnected = errors.New("the client has reconnected")
	errNodeLags    = errors.New("the node that serves the reads has not reached the checkpoint; " +
		"read from the leader, or try again later")
)

// scan finds out which events the listener has already applied to the read model, so that a repair can reapply exactly
// those. That takes many reads, so one scan serves all streams of a repair. A scan is valid for one connection only.
// After a reconnect, we may be talking to another node or to a restored backup.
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

// part is a share of the listener's work that has its own checkpoint: one partition, or else the whole listener. A
// repair locks that checkpoint, so that the listener cannot change the rows being repaired.
type part struct {
	name string
	// expected is the checkpoint when the scan began. We keep it to detect that someone has rewound the listener.
	expected states.Expected
	held     *held.Log
}

// heldEvents loads the list of events that await a retry. It blames a missing list on a lagging replica. The list
// should exist, because the listener writes it before saving the checkpoint that points to it.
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
		connection: private.Session(cfg.Client).Connection(),
		skipped:    newSkippedStreams(cfg),
		searchedTo: eventstore.End,
		endOptions: []eventstore.ReadOption{cfg.Call(), eventstore.RawLinks()},
	}

	// If the listener may skip failed events, ask the leader where the log ends. Skips are recorded in the log too, and
	// a lagging replica may lack the latest ones. We would then mistake a skipped event for an applied one.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if skipsEvents {
		s.endOptions = append(s.endOptions, eventstore.RequireLeader(true))
	}

	whole, err := stateStore.LoadWhole(ctx)
	switch {
	case err != nil:
		return nil, err
	case whole.Missing != nil: // without a checkpoint, we cannot tell which events to reapply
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

		// Refuse to repair a partition until it has saved its checkpoint since the split into partitions. Say a
		// database failover undoes the split while we work. It then undoes that later save too, so we notice, although
		// we lock only this checkpoint. See "Partitions: epochs" in docs/maintainers/listener.md.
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
	// Load the retry list now, just to cache it. Loading it later, with the checkpoint locked, would stall the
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
	// The server's log also holds internal records, which can follow the last event. A checkpoint that is a plain log
	// offset may point among them, so use the log's true end. Otherwise an up-to-date server would seem to lag.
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
	if private.Session(s.cfg.Client).Connection() != s.connection {
		return errReconnected
	}
	return nil
}

// partOf returns the partition that handles a stream. A listener without partitions counts as a single one.
func (s *scan) partOf(stream string) *part {
	if !s.layout.IsSplit() {
		return &s.parts[0]
	}
	return &s.parts[s.cfg.PartitionOf(settings.StoredKey(stream))]
}

// readNew catches up with the global log. It records the new events, and which events the listener has skipped.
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

// prepareLock does as much reading as possible before we lock the listener's checkpoint, to keep the lock short.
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

// appliedEvents returns those events of a stream that the listener has applied to the read model: the ones before its
// checkpoint. It fails if the listener has skipped or postponed an event of the stream, because the checkpoint then
// overstates what was applied. The caller must have locked the checkpoint.
func (s *scan) appliedEvents(
	ctx context.Context, events *streamEvents, stored checkpoints.State,
) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	// Fail if the listener was rewound since the scan began. Otherwise we would count too many events as applied.
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}

	// Update our list of skipped events before we read any rows. The user may be replaying one right now, despite our
	// lock. A replay takes the event off the list only after it has updated the rows. So if the event is not on our
	// list, the rows that we read already include it.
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
