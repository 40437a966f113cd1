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

// maxUnread is for how long the new part of the log may be left to be read under the lock.
const maxUnread = 20 * time.Millisecond

var (
	errReconnected = errors.New("the client has reconnected")
	errNodeLags    = errors.New("the node that serves the reads has not reached the checkpoint; read from the leader, or try again later")
)

// survey is what the transactions of a job have in common: where the checkpoints were when it was made, which events follow them, and
// which streams have skipped events. It holds for one connection, because the next may lead to another node or a restored backup.
type survey struct {
	cfg        *settings.Settings
	keeper     *states.Keeper
	connection int64
	layout     checkpoints.Layout
	parts      []part // the partitions, or else only the listener
	tail       *tail
	skipped    *skippedStreams

	endOptions []eventstore.ReadOption
	end        eventstore.Checkpoint // of the log, up to which tail and skipped are complete
	endReadAt  time.Time
	searchedTo eventstore.Checkpoint // where findInLog continues; Start once it has read the whole log
}

// part is a checkpoint that can be locked.
type part struct {
	name     string
	expected states.Expected // its position is the earliest that the survey can explain
	held     *held.Log
}

func (p *part) heldEvents(ctx context.Context, ref checkpoints.HeldRef) (*held.Set, error) {
	set, err := p.held.NamedNow(ctx, ref)
	if errors.Is(err, held.ErrRecordMissing) {
		return nil, errNodeLags
	}
	return set, err
}

func newSurvey(ctx context.Context, cfg *settings.Settings, keeper *states.Keeper) (*survey, error) {
	s := &survey{cfg: cfg, keeper: keeper, connection: cfg.Client.Transport().Connection(), skipped: newSkippedStreams(cfg)}
	s.searchedTo = eventstore.End
	s.endOptions = []eventstore.ReadOption{cfg.Call(), eventstore.RawLinks()}
	// The record of a skipped event comes later in the log than the event, so a follower can have reached the checkpoint and still lack it.
	skipsEvents := cfg.OnFailure.Stream != "" && !cfg.OnFailure.Holds
	if skipsEvents {
		s.endOptions = append(s.endOptions, eventstore.RequireLeader(true))
	}
	whole, err := keeper.LoadWhole(ctx)
	switch {
	case err != nil:
		return nil, err
	case whole.Missing != nil: // with a mistyped name, a repair would delete all rows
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

func (s *survey) addPartitions(ctx context.Context, whole *states.Own) error {
	for number := range s.cfg.Partitions {
		own, err := s.keeper.LoadPartition(ctx, number, whole)
		if err != nil {
			return err
		}
		// A failover can still undo the split for such a partition, and nothing under its lock would show that.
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

func (s *survey) addPart(ctx context.Context, cfg *settings.Settings, own *states.Own) error {
	err := s.checkReached(ctx, own.At)
	if err != nil {
		return err
	}
	p := part{name: cfg.CheckpointName(), expected: own.Expected(), held: held.NewLog(cfg)}
	s.parts = append(s.parts, p)
	_, err = p.heldEvents(ctx, own.Held) // so that only later records are read under the lock
	return err
}

// checkReached returns an error unless the node has the events before a checkpoint, and they are the ones that the listener has got.
func (s *survey) checkReached(ctx context.Context, at history.Point) error {
	log := s.cfg.History(eventstore.AllStreams)
	verdict, err := log.Check(ctx, at.Mark)
	switch {
	case verdict == history.Changed:
		return errkind.Changed(err, s.cfg.Name)
	case err != nil, verdict == history.Same:
		return err
	case verdict != history.Gone:
		return errNodeLags
	}
	// There is no mark to compare. A checkpoint after an event needs that event, and any other needs the log up to there.
	end, err := s.cfg.EndOf(ctx, eventstore.AllStreams)
	if err == nil && !at.Checkpoint.Exclusive() {
		end, err = log.End(ctx, at.Checkpoint)
	}
	if err == nil && ordering.After(at.Checkpoint, end) {
		return errNodeLags
	}
	return err
}

func (s *survey) checkConnection() error {
	if s.cfg.Client.Transport().Connection() != s.connection {
		return errReconnected
	}
	return nil
}

func (s *survey) partOf(stream string) *part {
	if !s.layout.IsSplit() {
		return &s.parts[0]
	}
	return &s.parts[s.cfg.PartitionOf(settings.StoredKey(stream))]
}

// readNew reads what the log has got since the last call.
func (s *survey) readNew(ctx context.Context) error {
	s.endReadAt = time.Now()
	last, err := s.cfg.Client.LastEvent(ctx, eventstore.AllStreams, s.endOptions...)
	switch {
	case errkind.IsMissing(err): // the log is empty
		return nil
	case err != nil, last.Checkpoint() == s.end:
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

// prepareLock does what need not wait for the lock.
func (s *survey) prepareLock(ctx context.Context) error {
	if time.Since(s.endReadAt) > maxUnread {
		err := s.readNew(ctx)
		if err != nil {
			return err
		}
	}
	if !s.layout.IsSplit() {
		return nil
	}
	// Store.Save or a failover can remove the partitions and leave their states behind, which then no longer describe the rows.
	whole, err := s.keeper.LoadWhole(ctx)
	if err == nil && whole.Layout != s.layout {
		return errkind.ErrCheckpointMoved
	}
	return err
}

// appliedEvents returns the events of a stream that a locked state has passed, or refuses the stream if its rows rightly lack one.
func (s *survey) appliedEvents(ctx context.Context, events *streamEvents, stored checkpoints.State) ([]eventstore.ResolvedEvent, error) {
	p := s.partOf(events.stream)
	err := states.Expected{Layout: p.expected.Layout, At: p.expected.At, Held: stored.Held}.Check(stored)
	if err != nil {
		return nil, err
	}
	// This must precede the first read of the rows. A replay does not take this lock, but it removes a record only after its commit.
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
		return nil, refusal{fmt.Errorf("%w; fix the handler first", err)}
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
