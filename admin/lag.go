package admin

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

// Lag returns the number of messages that are neither acknowledged nor parked. The number may be a lower bound, see
// [Group.LagIsLowerBound], and for an active group it can be up to a second old.
func (g *Group) Lag() int64 { return max(g.lag.lower, g.inMemory()) }

// LagIsLowerBound reports whether the backlog may be larger than [Group.Lag]. For a group that is not live, that
// happens in these cases:
//
//   - The user may not read the stream or the checkpoint, or the reads fail or take longer than the timeout of one
//     request.
//   - More than 20,000 events of $all are left to scan, or the scans of one call take more than 3 seconds.
//   - Events were appended while the group was behind, and the server's figures do not show how many messages after the
//     checkpoint are complete. [Group.LagAtMost] is then usually close to the real lag.
func (g *Group) LagIsLowerBound() bool {
	most, known := g.LagAtMost()
	return !known || most > g.Lag()
}

// LagAtMost returns an upper bound for the lag, or false if none is known. It equals [Group.Lag] when that is exact.
// Otherwise it includes completed messages after the checkpoint, which the group would redeliver after a restart.
func (g *Group) LagAtMost() (int64, bool) {
	return max(g.lag.upper, g.Lag()), g.lag.hasUpper || g.isLive() && !g.summary
}

// lagRange holds the bounds on a consumer group's backlog, which we compute by counting events in its stream.
type lagRange struct {
	lower, upper int64
	hasUpper     bool
}

// inMemory returns how many unprocessed messages the server has loaded into memory for this consumer group.
func (g *Group) inMemory() int64 { return int64(g.ReadBuffer) + g.unfinished() }

// unfinished returns how many messages are awaiting an acknowledgment or are queued for another delivery.
func (g *Group) unfinished() int64 { return int64(g.RetryBuffer + g.InFlight) }

// lastKnown returns the checkpoint after the last event that the group has seen, or false if it has seen none.
func (g *Group) lastKnown() (eventstore.Checkpoint, bool) {
	return g.after(g.LastKnown, g.LastKnownPosition)
}

func (g *Group) after(number int64, p eventstore.Position) (eventstore.Checkpoint, bool) {
	switch onAll := g.Stream == eventstore.AllStreams; {
	case onAll && p != eventstore.Position{}:
		return eventstore.AfterPosition(p), true
	case !onAll && number >= 0:
		return eventstore.After(number), true
	}
	return eventstore.Start, false
}

// measurement holds the working state for computing the lag of one group.
type measurement struct {
	*Group
	reader       *reader
	where        eventstore.Filter     // the server-side filter of a group on $all
	origin       eventstore.Checkpoint // where to start counting the backlog; eventstore.End if unknown
	writtenAt    time.Time             // when the checkpoint was written; zero if there is none
	hasWrittenAt bool                  // is true if we could read the checkpoint, or learned that there is none
}

// measure fills in a group's lag, checkpoint, filter and the time of its oldest waiting event. If a read fails, the
// values that depend on it stay unknown.
func (r *reader) measure(ctx context.Context, g *Group) {
	m := measurement{Group: g, reader: r}
	start, countable := m.readSettings()
	m.readCheckpoint(ctx, start)

	// The server does not say how far a consumer group has read its stream, so we infer that from other statistics.
	known, hasKnown := g.lastKnown()
	switch {
	case !countable:
	case g.summary:
		m.fromCheckpoint(ctx, eventstore.End)
	case g.isLive(): // the group has caught up, so it has read every event
		m.findOldest(ctx, known)
	case hasKnown && g.LiveBuffer == 0 && g.Settings.LiveBuffer > 0:
		// The consumer group is catching up on old events, and no new event waits in its buffer on the server. In this
		// case, the server's "last known event" statistic is the last event that the group read. The rest are unread.
		unread := m.span(ctx, known, eventstore.End, backlog.DefaultLimit)
		g.lag = lagRange{lower: g.inMemory() + unread.count, upper: g.inMemory() + unread.count, hasUpper: unread.complete}
		m.findOldest(ctx, known)
		if g.inMemory() == 0 {
			g.OldestWaiting = unread.created(0)
		}
	case hasKnown && g.LiveBuffer > 0:
		// New events are buffered for the consumer group, so the server's "last known event" is the newest of them, not
		// the last event that the group read. Estimate the backlog by counting from the checkpoint to that newest
		// event.
		m.fromCheckpoint(ctx, known)
	default: // we cannot tell how far the consumer group has read, for example because it has not started reading
		m.fromCheckpoint(ctx, eventstore.End)
	}
}

// readSettings returns where the group was configured to start, or eventstore.End if that is unknown. The bool reports
// whether enough is known about the group to count the events that it has yet to process.
func (m *measurement) readSettings() (start eventstore.Checkpoint, countable bool) {
	if m.Stream != eventstore.AllStreams && !m.summary {
		return m.Settings.ForCreate().From, true
	}

	stored := m.reader.config(m.Group)
	if stored == nil { // on $all, we cannot count the backlog without knowing which events the group's filter selects
		return eventstore.End, m.Stream != eventstore.AllStreams
	}
	if m.summary {
		m.Settings = settingsOf(stored)
	}
	m.Filter = stored.Filter.String()
	m.where = stored.Filter.Where()
	return m.Settings.ForCreate().From, true
}

// readCheckpoint finds the consumer group's saved position in its stream. The backlog is counted from there.
func (m *measurement) readCheckpoint(ctx context.Context, start eventstore.Checkpoint) {
	checkpoint, reported := m.after(m.LastProcessed, m.LastProcessedPosition)
	m.Checkpoint = checkpoint
	m.origin = checkpoint
	if reported && m.isLive() && !m.summary && m.inMemory() == 0 {
		return
	}

	// Read the stored checkpoint, because server 4.1 does not report it for a group that has just started running.
	e, err := m.reader.event(ctx, groupconfig.CheckpointStream(m.Stream, m.Name), lastEvent)
	m.hasWrittenAt = err == nil || errors.Is(err, ErrNotFound)
	if e != nil {
		m.writtenAt = e.Created
	}

	switch {
	case reported:
	case m.hasWrittenAt && e == nil:
		m.origin = start // there is no checkpoint yet, so count from the configured starting point
	case e != nil && checkpoint.UnmarshalText([]byte("after "+strings.Trim(string(e.Data), "\"\\ \r\n"))) == nil:
		m.Checkpoint = checkpoint
		m.origin = checkpoint
		m.LastProcessed, _ = checkpoint.Number()
		m.LastProcessedPosition, _ = checkpoint.Position()
	default:
		m.origin = eventstore.End
	}
}

// fromCheckpoint estimates the lag by counting events from the group's checkpoint up to the given end position.
func (m *measurement) fromCheckpoint(ctx context.Context, end eventstore.Checkpoint) {
	from, hasOrigin := m.origin, !m.origin.IsEnd()
	if !hasOrigin {
		// We do not know where the consumer group started, so count only the events that the server has buffered for
		// it. Those were appended after the group was created, so they cannot precede its start.
		from = m.newest(ctx, end, m.LiveBuffer)
	}
	s := m.span(ctx, from, end, backlog.DefaultLimit)
	if !hasOrigin && m.hasWrittenAt && m.writtenAt.IsZero() && m.Processed == 0 {
		// This consumer group began at the end of the stream and has delivered nothing, so the server's buffer holds
		// its whole backlog. Our count of that buffer is then exact, unless the buffer is full and may have dropped
		// events.
		hasOrigin = s.count == m.LiveBuffer && s.count < int64(m.Settings.LiveBuffer)
	}

	finished, inOrder := m.maxFinished(), m.maxFinishedInOrder(s)
	// If no message awaits an ack or a retry, the processed events form one unbroken run after the checkpoint. That run
	// has at most inOrder events, because a longer run would have made the server advance the checkpoint.
	if hasOrigin && m.unfinished() == 0 && !m.summary && !m.isPinned() {
		finished = min(finished, inOrder)
	}
	m.lag.lower = s.count - finished

	// For a consumer group with a filter, the server can save a checkpoint beyond events that are still unprocessed. We
	// count from the checkpoint and would miss those events, so the real backlog may be larger than our count.
	m.lag.hasUpper = hasOrigin && s.complete && m.Filter == ""
	// Our count omits deleted events, but those that are already in the server's memory may still add to the backlog.
	m.lag.upper = s.count + min(s.hidden, m.inMemory())
	switch {
	case !m.lag.hasUpper:
	case m.summary:
		m.lag.hasUpper = s.hidden == 0 && !m.mayHaveReplayed(ctx)
	case m.unfinished() > 0 && (m.Processed == 0 || m.mayHaveReplayed(ctx)):
		// Dead letters may have been requeued. We count from the checkpoint, so we miss those that are older. Any of
		// the unacknowledged messages could be such a dead letter, so add them all to the backlog's upper bound.
		m.lag.upper += m.unfinished()
	}

	if s.complete {
		finished = min(finished, s.count-m.Lag())
	}
	if hasOrigin {
		finished = min(finished, inOrder)
	}
	if m.Lag() > 0 {
		m.OldestWaiting = s.created(max(finished, 0))
	}
}

// maxFinished estimates, erring high, how many events a consumer group has acked or dead-lettered since its checkpoint.
func (m *measurement) maxFinished() int64 {
	// If each event must go to a fixed consumer, server 26.1 also uses the retry queue for events whose consumer is
	// busy. m.Processed counts only deliveries and so excludes those events. Do not subtract the retry queue from it.
	if m.isPinned() && m.Processed > 0 {
		return m.Processed - int64(m.InFlight)
	}
	// m.Processed is the number of deliveries since the consumer group last resumed from its checkpoint. We assume that
	// they all succeeded, except those in flight or queued for a retry. The result can be negative, because requeued
	// dead letters join the retry queue without counting as deliveries yet.
	return m.Processed - m.unfinished()
}

// isPinned reports whether the group assigns each event to a fixed consumer. Such a group can deliver out of order,
// because an event waits while its consumer is busy.
func (m *measurement) isPinned() bool { return strings.HasPrefix(m.Settings.Strategy, "Pinned") }

// checkpointDelay is how long we allow a server to write a checkpoint that is due: its one-second timer plus a margin.
const checkpointDelay = 2 * time.Second

// maxFinishedInOrder returns how many events in a row, at most, a consumer group can have processed since its last
// checkpoint. s describes the events that follow the checkpoint.
func (m *measurement) maxFinishedInOrder(s span) int64 {
	if m.Settings == (GroupSettings{}) {
		return s.count
	}

	// The MaxCheckpoint setting is a number of events. Once that many in a row are processed, the server writes a new
	// checkpoint. So fewer than that many in a row can have been processed since the latest checkpoint.
	limit, wait := m.Settings.MaxCheckpoint, m.Settings.CheckpointAfter+checkpointDelay
	if m.hasWrittenAt && m.Settings.CheckpointAfter > 0 && time.Since(m.writtenAt) > wait && time.Since(s.created(0)) > wait {
		// The checkpoint interval has passed, so the server now needs only MinCheckpoint events to write a checkpoint.
		limit = min(limit, m.Settings.MinCheckpoint)
	}
	return int64(max(limit-1, 0))
}

func (m *measurement) mayHaveReplayed(ctx context.Context) bool {
	e, err := m.lastReplay(ctx)
	isUnknown := err != nil && !errors.Is(err, ErrNotFound)
	return e != nil || isUnknown
}

// lastReplay returns the event that records when the group's dead letters were last requeued.
func (m *measurement) lastReplay(ctx context.Context) (*eventstore.Event, error) {
	// Requeuing updates the dead-letter stream's metadata, which is stored in a stream with the prefix $$.
	return m.reader.event(ctx, "$$"+ParkedStream(m.Stream, m.Name), lastEvent)
}

// useReplayTime sets OldestWaiting for a backlog that consists of requeued dead letters, using the time of the requeue.
func (m *measurement) useReplayTime(ctx context.Context) {
	replay, _ := m.lastReplay(ctx)
	if replay != nil {
		m.OldestWaiting = replay.Created
	}
}

// findOldest sets OldestWaiting to the estimated write time of the oldest event that the server has loaded for a
// consumer group, but that is still unprocessed. The caller passes in end how far the group has read its stream.
func (m *measurement) findOldest(ctx context.Context, end eventstore.Checkpoint) {
	waiting := m.inMemory()
	if waiting == 0 {
		return
	}
	if end.IsStart() { // nothing was read from the stream, so the waiting messages must be requeued dead letters
		m.useReplayTime(ctx)
		return
	}

	// A settings change restarts the consumer group from its stored checkpoint. If a newer checkpoint was still being
	// written at that moment, the newer checkpoint ends up ahead of what the group has read. Check for that.
	order, _ := m.origin.Compare(end)
	if m.origin.IsEnd() || m.Filter != "" || order > 0 {
		// We have no reliable checkpoint to count from. So if n events are waiting, guess that they are the last n
		// events that the consumer group has read, and use the timestamp of the first of them.
		m.OldestWaiting = m.span(ctx, m.newest(ctx, end, waiting), end, 1).created(0)
		return
	}

	enough := waiting + min(m.Processed, int64(m.Settings.MaxCheckpoint))
	limit := min(2*enough, backlog.DefaultLimit) // doubled, as $all has bookkeeping events that are never delivered
	s := m.span(ctx, m.origin, end, limit)
	switch {
	case s.complete && s.count+s.hidden == 0:
		// Messages are waiting, but the stream has no events after the consumer group's checkpoint. So the messages
		// cannot be new events, and must be old dead letters that were requeued.
		m.useReplayTime(ctx)
	case s.complete || s.count >= enough:
		m.OldestWaiting = s.created(max(min(s.count-waiting, m.maxFinishedInOrder(s)), 0))
	}
}
