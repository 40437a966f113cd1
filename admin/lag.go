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

// lagRange holds the bounds on a group's lag that were found by reading streams.
type lagRange struct {
	lower, upper int64
	hasUpper     bool
}

// inMemory returns how many of the group's waiting messages the server has loaded into memory. LiveBuffer is left out,
// because it only caches copies of recently appended events.
func (g *Group) inMemory() int64 { return int64(g.ReadBuffer) + g.unfinished() }

// unfinished returns how many messages were delivered or replayed, but are not yet acknowledged or parked.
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
	origin       eventstore.Checkpoint // the group's checkpoint, or its start if it has none; End if unknown
	writtenAt    time.Time             // when the checkpoint was written; zero if there is none
	hasWrittenAt bool                  // writtenAt is known, even if it is zero
}

// measure fills in a group's lag, checkpoint, filter and the time of its oldest waiting event. If a read fails, the
// values that depend on it stay unknown.
func (r *reader) measure(ctx context.Context, g *Group) {
	m := measurement{Group: g, reader: r}
	start, countable := m.readSettings()
	m.readCheckpoint(ctx, start)

	// The server does not report how far a group has read its stream, so infer that from the group's state.
	known, hasKnown := g.lastKnown()
	switch {
	case !countable:
	case g.summary:
		m.fromCheckpoint(ctx, eventstore.End)
	case g.isLive(): // the group has caught up, so it has read every event
		m.findOldest(ctx, known)
	case hasKnown && g.LiveBuffer == 0 && g.Settings.LiveBuffer > 0:
		// The server buffers newly appended events for the group, and that buffer is empty. So the last known event
		// came from the group's own reading, and everything after it is unread.
		unread := m.span(ctx, known, eventstore.End, backlog.DefaultLimit)
		g.lag = lagRange{lower: g.inMemory() + unread.count, upper: g.inMemory() + unread.count, hasUpper: unread.complete}
		m.findOldest(ctx, known)
		if g.inMemory() == 0 {
			g.OldestWaiting = unread.created(0)
		}
	case hasKnown && g.LiveBuffer > 0:
		// The server tells a group about each append, even while the group is still reading older events. The last
		// known event is then just the end of the stream, so measure progress from the checkpoint.
		m.fromCheckpoint(ctx, known)
	default: // it has not read its first page yet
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
	if stored == nil { // a group on $all may have a filter, and we cannot count its events without knowing it
		return eventstore.End, m.Stream != eventstore.AllStreams
	}
	if m.summary {
		m.Settings = settingsOf(stored)
	}
	m.Filter = stored.Filter.String()
	m.where = stored.Filter.Where()
	return m.Settings.ForCreate().From, true
}

// readCheckpoint finds the group's checkpoint, from which waiting events are counted.
func (m *measurement) readCheckpoint(ctx context.Context, start eventstore.Checkpoint) {
	checkpoint, reported := m.after(m.LastProcessed, m.LastProcessedPosition)
	m.Checkpoint = checkpoint
	m.origin = checkpoint
	if reported && m.isLive() && !m.summary && m.inMemory() == 0 {
		return
	}

	// Read the checkpoint from the stream that stores it. A 4.1 server omits it from a freshly loaded group's status.
	e, err := m.reader.event(ctx, groupconfig.CheckpointStream(m.Stream, m.Name), lastEvent)
	m.hasWrittenAt = err == nil || errors.Is(err, ErrNotFound)
	if e != nil {
		m.writtenAt = e.Created
	}

	switch {
	case reported:
	case m.hasWrittenAt && e == nil:
		m.origin = start
	case e != nil && checkpoint.UnmarshalText([]byte("after "+strings.Trim(string(e.Data), "\"\\ \r\n"))) == nil:
		m.Checkpoint = checkpoint
		m.origin = checkpoint
		m.LastProcessed, _ = checkpoint.Number()
		m.LastProcessedPosition, _ = checkpoint.Position()
	default:
		m.origin = eventstore.End
	}
}

// fromCheckpoint estimates the lag by counting the events between the group's checkpoint and end.
func (m *measurement) fromCheckpoint(ctx context.Context, end eventstore.Checkpoint) {
	from, hasOrigin := m.origin, !m.origin.IsEnd()
	if !hasOrigin {
		// We do not know where the group started. Count only the new events that the server has buffered for it.
		from = m.newest(ctx, end, m.LiveBuffer)
	}
	s := m.span(ctx, from, end, backlog.DefaultLimit)
	if !hasOrigin && m.hasWrittenAt && m.writtenAt.IsZero() && m.Processed == 0 {
		// A group created at the end of the stream has no recorded starting point. But nothing was delivered yet, so
		// the oldest event in the server's buffer is that point, unless the buffer has filled up.
		hasOrigin = s.count == m.LiveBuffer && s.count < int64(m.Settings.LiveBuffer)
	}

	finished, inOrder := m.maxFinished(), m.maxFinishedInOrder(s)
	// The server saves a checkpoint after every N finished events, unless an older message is still unacknowledged.
	// There is no such message here, so fewer than N events after the checkpoint can be finished.
	if hasOrigin && m.unfinished() == 0 && !m.summary && !m.isPinned() {
		finished = min(finished, inOrder)
	}
	m.lag.lower = s.count - finished // can exceed the count, because requeued dead letters add to the backlog

	// The count is an upper bound only if every event before the checkpoint has been processed. A filter breaks that
	// rule: when it skips an event, the server can move the checkpoint there, past events that are still unprocessed.
	m.lag.hasUpper = hasOrigin && s.complete && m.Filter == ""
	// The server still delivers an event that it loaded into memory before the event was deleted. Deleted events are
	// counted in s.hidden rather than s.count, so add as many of them as could be in memory.
	m.lag.upper = s.count + min(s.hidden, m.inMemory())
	switch {
	case !m.lag.hasUpper:
	case m.summary:
		m.lag.hasUpper = s.hidden == 0 && !m.mayHaveReplayed(ctx)
	case m.unfinished() > 0 && (m.Processed == 0 || m.mayHaveReplayed(ctx)):
		// Dead-lettered messages can be requeued. They may be older than the checkpoint, where the count above began.
		// Any unacknowledged message could be one of those, so add them all.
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

// maxFinished estimates how many events after the group's checkpoint are already acknowledged or dead-lettered.
// Counting all events after the checkpoint and subtracting this estimate gives a lower bound on the backlog.
func (m *measurement) maxFinished() int64 {
	// A pinned group assigns each event to one particular consumer. If that consumer is busy, server version 26.1 puts
	// the event in the retry queue without counting a delivery. So subtract only the in-flight messages from the
	// delivery count, and not the retry queue as well.
	if m.isPinned() && m.Processed > 0 {
		return m.Processed - int64(m.InFlight)
	}
	// When the server loads a group, it starts again from the checkpoint, and Processed counts the deliveries since
	// then. Each delivery that is no longer pending may have finished one event.
	return m.Processed - m.unfinished()
}

// isPinned reports whether the group can deliver an event before an older one.
func (m *measurement) isPinned() bool { return strings.HasPrefix(m.Settings.Strategy, "Pinned") }

// checkpointDelay is the longest that a server takes to write a checkpoint that is due. Servers check once a second.
const checkpointDelay = 2 * time.Second

// maxFinishedInOrder returns the most events that can lie between the checkpoint and the first unacknowledged, unparked
// event. The given span must begin at the checkpoint.
func (m *measurement) maxFinishedInOrder(s span) int64 {
	if m.Settings == (GroupSettings{}) {
		return s.count
	}

	// The server writes a new checkpoint as soon as MaxCheckpoint consecutive events after the old one are acknowledged
	// or dead-lettered. So the result must be below that setting.
	limit, wait := m.Settings.MaxCheckpoint, m.Settings.CheckpointAfter+checkpointDelay
	if m.hasWrittenAt && m.Settings.CheckpointAfter > 0 && time.Since(m.writtenAt) > wait && time.Since(s.created(0)) > wait {
		limit = min(limit, m.Settings.MinCheckpoint) // after the checkpoint interval, fewer events trigger a write
	}
	return int64(max(limit-1, 0))
}

// mayHaveReplayed reports whether parked messages may have been replayed.
func (m *measurement) mayHaveReplayed(ctx context.Context) bool {
	e, err := m.lastReplay(ctx)
	isUnknown := err != nil && !errors.Is(err, ErrNotFound)
	return e != nil || isUnknown
}

// lastReplay returns the event that records the latest replay of parked messages. Each replay writes the metadata of
// the dead-letter stream, so this is its last metadata event.
func (m *measurement) lastReplay(ctx context.Context) (*eventstore.Event, error) {
	return m.reader.event(ctx, "$$"+ParkedStream(m.Stream, m.Name), lastEvent)
}

// useReplayTime sets OldestWaiting to the time when the group's dead-lettered messages were last requeued.
func (m *measurement) useReplayTime(ctx context.Context) {
	replay, _ := m.lastReplay(ctx)
	if replay != nil {
		m.OldestWaiting = replay.Created
	}
}

// findOldest sets OldestWaiting to the estimated write time of the oldest message that the server has in memory. The
// caller passes how far the group has read, so that the search can stop there.
func (m *measurement) findOldest(ctx context.Context, end eventstore.Checkpoint) {
	waiting := m.inMemory()
	if waiting == 0 {
		return
	}
	if end.IsStart() { // the group has read no event since it was loaded, so the backlog came from a replay
		m.useReplayTime(ctx)
		return
	}

	// Changing a group's settings restarts it from its stored checkpoint. If a newer checkpoint is being written just
	// then, the group ends up behind that checkpoint, and order is positive.
	order, _ := m.origin.Compare(end)
	if m.origin.IsEnd() || m.Filter != "" || order > 0 {
		// The checkpoint is no guide here: it is unknown, or may lie past events that are still unprocessed. Assume
		// instead that the N messages in memory are the last N that the group read, and take the first of those.
		m.OldestWaiting = m.span(ctx, m.newest(ctx, end, waiting), end, 1).created(0)
		return
	}

	enough := waiting + min(m.Processed, int64(m.Settings.MaxCheckpoint))
	limit := min(2*enough, backlog.DefaultLimit) // $all also has events that groups never receive
	s := m.span(ctx, m.origin, end, limit)
	switch {
	case s.complete && s.count+s.hidden == 0: // no events after the checkpoint, so the backlog came from a replay
		m.useReplayTime(ctx)
	case s.complete || s.count >= enough:
		m.OldestWaiting = s.created(max(min(s.count-waiting, m.maxFinishedInOrder(s)), 0))
	}
}
