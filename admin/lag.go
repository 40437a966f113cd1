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
	hasWrittenAt bool                  // false if we could not find out when, or whether, a checkpoint was written
}

// measure fills in a group's lag, checkpoint, filter and the time of its oldest waiting event. If a read fails, the
// values that depend on it stay unknown.
func (r *reader) measure(ctx context.Context, g *Group) {
	m := measurement{Group: g, reader: r}
	start, countable := m.readSettings()
	m.readCheckpoint(ctx, start)

	// To count a consumer group's backlog, we need to know how far it has read. The server does not report that, so the
	// cases below infer it from the last event that the server has seen for the group.
	known, hasKnown := g.lastKnown()
	switch {
	case !countable:
	case g.summary:
		m.fromCheckpoint(ctx, eventstore.End)
	case g.isLive(): // the group has caught up, so it has read every event
		m.findOldest(ctx, known)
	case hasKnown && g.LiveBuffer == 0 && g.Settings.LiveBuffer > 0:
		// The consumer group is still reading old events, and known is the last one that it has read. (We can rely on
		// that only while no new event is buffered for the group.) So count the events after known as unread.
		unread := m.span(ctx, known, eventstore.End, backlog.DefaultLimit)
		g.lag = lagRange{lower: g.inMemory() + unread.count, upper: g.inMemory() + unread.count, hasUpper: unread.complete}
		m.findOldest(ctx, known)
		if g.inMemory() == 0 {
			g.OldestWaiting = unread.created(0)
		}
	case hasKnown && g.LiveBuffer > 0:
		// Count the backlog from the consumer group's checkpoint, because we cannot tell how far it has read. In this
		// case, known is just the newest event that has arrived for the group, so it marks the end of the backlog.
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
	// Without the stored settings, we do not know the group's filter. Only groups on $all (the log of all streams) have
	// filters, so we can still count the backlog of any other group.
	if stored == nil {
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
	isStored := false
	if e != nil {
		m.writtenAt = e.Created
		checkpoint, isStored = groupconfig.ParseAfter(string(e.Data))
	}

	switch {
	case reported:
	case m.hasWrittenAt && e == nil:
		m.origin = start // there is no checkpoint yet, so count from the configured starting point
	case isStored:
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
		// We do not know where the backlog begins, so count only the part that we are sure of: the newest events, which
		// the server has buffered for this consumer group since the group was created.
		from = m.newest(ctx, end, m.LiveBuffer)
	}
	s := m.span(ctx, from, end, backlog.DefaultLimit)
	if !hasOrigin && m.hasWrittenAt && m.writtenAt.IsZero() && m.Processed == 0 {
		// This consumer group has delivered nothing yet, and wants only events that are newer than itself. The server
		// buffers all of those, so counting the buffer gives the whole backlog. The exception is a full buffer, which
		// may have dropped events.
		hasOrigin = s.count == m.LiveBuffer && s.count < int64(m.Settings.LiveBuffer)
	}

	finished, inOrder := m.maxFinished(), m.maxFinishedInOrder(s)
	// Lower our estimate of the events processed since the checkpoint. With no message outstanding, the processed
	// events have no gaps between them. The server moves the checkpoint once more than inOrder events in a row are
	// processed, so there cannot be more than that.
	if hasOrigin && m.unfinished() == 0 && !m.summary && !m.isPinned() {
		finished = min(finished, inOrder)
	}
	m.lag.lower = s.count - finished

	// Don't promise an upper bound for a consumer group that has a filter. The server can move such a group's
	// checkpoint past unprocessed events, and we count only the events after the checkpoint.
	m.lag.hasUpper = hasOrigin && s.complete && m.Filter == ""
	// Allow for deleted events (s.hidden). The server may have loaded them before the delete, and still deliver them.
	m.lag.upper = s.count + min(s.hidden, m.inMemory())
	switch {
	case !m.lag.hasUpper:
	case m.summary:
		m.lag.hasUpper = s.hidden == 0 && !m.mayHaveReplayed(ctx)
	case m.unfinished() > 0 && (m.Processed == 0 || m.mayHaveReplayed(ctx)):
		// Add the unacknowledged messages to the upper bound, because they may be dead letters that someone requeued.
		// Those can be older than the checkpoint, and we have counted only the events after it.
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

// maxFinished estimates how many events a consumer group has processed since its last checkpoint. An event counts once
// it is acknowledged or dead-lettered. The estimate errs on the high side.
func (m *measurement) maxFinished() int64 {
	// Take all deliveries, and subtract only those in flight. We normally subtract the retry queue too. But when events
	// are pinned to consumers, server 26.1 also puts events there that it has never delivered, because their consumer
	// is busy.
	if m.isPinned() && m.Processed > 0 {
		return m.Processed - int64(m.InFlight)
	}
	// Take all deliveries since the consumer group last started, and subtract the messages that await an ack or a
	// retry. The result can be negative, because a requeued dead letter awaits a retry before it counts as a delivery.
	return m.Processed - m.unfinished()
}

// isPinned reports whether the group assigns each event to a fixed consumer. Such a group can deliver out of order,
// because an event waits while its consumer is busy.
func (m *measurement) isPinned() bool { return strings.HasPrefix(m.Settings.Strategy, "Pinned") }

// checkpointDelay is how long we allow a server to write a checkpoint that is due: its one-second timer plus a margin.
const checkpointDelay = 2 * time.Second

// maxFinishedInOrder returns an upper bound on how far a consumer group has got past its last checkpoint. It counts
// only consecutive processed events, up to the first unprocessed one. s is the range of events after the checkpoint.
func (m *measurement) maxFinishedInOrder(s span) int64 {
	if m.Settings == (GroupSettings{}) {
		return s.count
	}

	// The server saves a new checkpoint as soon as MaxCheckpoint consecutive events are processed. So fewer than
	// that many in a row can have been processed since the last checkpoint.
	limit, wait := m.Settings.MaxCheckpoint, m.Settings.CheckpointAfter+checkpointDelay
	if m.hasWrittenAt && m.Settings.CheckpointAfter > 0 && time.Since(m.writtenAt) > wait && time.Since(s.created(0)) > wait {
		// A checkpoint is due by now, and the server would have saved one if MinCheckpoint events in a row were
		// processed. It has not, so the run of processed events is shorter than that.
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

// useReplayTime dates the oldest waiting message to the moment when the group's dead letters were last requeued.
func (m *measurement) useReplayTime(ctx context.Context) {
	replay, _ := m.lastReplay(ctx)
	if replay != nil {
		m.OldestWaiting = replay.Created
	}
}

// findOldest estimates when a consumer group's oldest unprocessed event was written, and sets OldestWaiting. The end
// argument is how far the group has read its stream. Events after that are not considered.
func (m *measurement) findOldest(ctx context.Context, end eventstore.Checkpoint) {
	waiting := m.inMemory()
	if waiting == 0 {
		return
	}
	if end.IsStart() { // nothing was read from the stream, so the waiting messages must be requeued dead letters
		m.useReplayTime(ctx)
		return
	}

	// Check whether the checkpoint (origin) is ahead of what the consumer group has read (end), which makes it useless
	// here. That happens if a settings change restarts the group while a checkpoint is still being written.
	order, _ := m.origin.Compare(end)
	if m.origin.IsEnd() || m.Filter != "" || order > 0 {
		// We cannot trust the checkpoint, so guess that the waiting events are the ones that were read most recently.
		// If 10 are waiting, for example, use the timestamp of the 10th event from the end.
		m.OldestWaiting = m.span(ctx, m.newest(ctx, end, waiting), end, 1).created(0)
		return
	}

	enough := waiting + min(m.Processed, int64(m.Settings.MaxCheckpoint))
	limit := min(2*enough, backlog.DefaultLimit) // doubled, as $all has bookkeeping events that are never delivered
	s := m.span(ctx, m.origin, end, limit)
	switch {
	case s.complete && s.count+s.hidden == 0:
		// The stream has no events after the checkpoint, so the waiting messages must be old dead letters that someone
		// requeued. Report them as waiting since that moment.
		m.useReplayTime(ctx)
	case s.complete || s.count >= enough:
		m.OldestWaiting = s.created(max(min(s.count-waiting, m.maxFinishedInOrder(s)), 0))
	}
}
