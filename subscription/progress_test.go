package subscription

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestProgress(t *testing.T) {
	after := eventstore.After
	fromEnd := progress{checkpoint: eventstore.End}
	afterTwo := progress{checkpoint: after(2)}

	tests := []struct {
		name            string
		got             progress
		checkpoint, end eventstore.Checkpoint
		eventsLeft      int64
	}{
		{"a confirmation sets the end", afterTwo.confirm(after(9)), after(2), after(9), 7},
		{"a final checkpoint stays past the end", afterTwo.confirm(after(0)), after(2), after(0), 0},
		{"End becomes the confirmed end", fromEnd.confirm(after(9)), after(9), after(9), 0},
		{"End moves back to an earlier end", fromEnd.confirm(after(9)).confirm(after(5)), after(5), after(5), 0},
		{"End does not move on to a later end", fromEnd.confirm(after(5)).confirm(after(9)), after(5), after(9), 4},
		{
			"an event makes the checkpoint final",
			fromEnd.confirm(after(5)).advance(after(6)).confirm(after(3)), after(6), after(3), 0,
		},
		{
			"a reset makes the checkpoint final",
			fromEnd.confirm(after(9)).resetTo(after(7)).confirm(after(3)), after(7), after(3), 0,
		},
		{"an event extends the end", afterTwo.advance(after(3)), after(3), after(3), 0},
		{"a page extends the end", afterTwo.confirm(after(5)).extendEnd(after(8)), after(2), after(8), 6},
		{"a page does not shorten the end", afterTwo.confirm(after(5)).extendEnd(after(3)), after(2), after(5), 3},
		{
			"a provisional skip is taken back",
			afterTwo.advanceProvisionally(after(9)).confirm(after(5)), after(5), after(5), 0,
		},
		{
			"but not over delivered events",
			afterTwo.advanceProvisionally(after(7)).advanceProvisionally(after(9)).confirm(after(0)), after(2), after(0), 0,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.checkpoint, tt.got.checkpoint)
			require.Equal(t, tt.end, tt.got.end)
			require.Equal(t, tt.eventsLeft, tt.got.eventsLeft())
		})
	}
}

func TestProgressHasPassed(t *testing.T) {
	position := eventstore.Position{Commit: 100, Prepare: 100}
	inStream := eventstore.ResolvedEvent{Event: &eventstore.Event{Number: 5}}
	link := eventstore.ResolvedEvent{Event: &eventstore.Event{Number: 0}, Link: &eventstore.Event{Number: 5}}
	inAll := eventstore.ResolvedEvent{Event: &eventstore.Event{Number: 5}, All: true, Position: position}

	tests := []struct {
		checkpoint eventstore.Checkpoint
		event      eventstore.ResolvedEvent
		want       bool
	}{
		{eventstore.Start, inStream, false},
		{eventstore.At(5), inStream, false},
		{eventstore.After(5), inStream, true},
		{eventstore.After(4), link, false},
		{eventstore.AtPosition(position), inAll, false},
		{eventstore.AfterPosition(position), inAll, true},
	}
	for _, tt := range tests {
		require.Equal(t, tt.want, progress{checkpoint: tt.checkpoint}.hasPassed(&tt.event), "%v", tt.checkpoint)
	}
}

func TestTheCheckpointDoesNotMoveAfterTheEnd(t *testing.T) {
	s := &Subscription{progress: progress{checkpoint: eventstore.After(2)}}
	require.NoError(t, s.Close())

	require.ErrorIs(t, s.commitProgress(s.progress.advance(eventstore.After(3))), eventstore.ErrClosed)
	require.Equal(t, eventstore.After(2), s.Checkpoint())
}

func TestStatsDoNotCountDroppedEvents(t *testing.T) {
	s := &Subscription{}
	s.queue.setPage(make([]eventstore.ResolvedEvent, 3), eventstore.Start)
	require.NoError(t, s.commitProgress(s.progress.extendEnd(eventstore.After(2))))
	require.Equal(t, 3, s.Stats().Buffered)

	s.queue.dropEvents()
	require.NoError(t, s.commitProgress(s.progress.confirm(eventstore.After(2))))
	require.Zero(t, s.Stats().Buffered)
}
