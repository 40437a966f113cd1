package subscription

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestEventQueue(t *testing.T) {
	event := func(number int64) eventstore.ResolvedEvent {
		return eventstore.ResolvedEvent{Event: &eventstore.Event{Number: number}}
	}
	setPage := func(q *eventQueue) {
		q.setPage([]eventstore.ResolvedEvent{event(1), event(2)}, eventstore.After(5))
	}
	setLive := func(q *eventQueue) {
		live := event(7)
		q.setLiveEvent(&live)
	}

	tests := []struct {
		name                  string
		steps                 []func(*eventQueue)
		want                  []int64
		fromFrame, hasPageEnd bool
	}{
		{"empty", nil, nil, false, false},
		{"a page", []func(*eventQueue){setPage}, []int64{1, 2}, false, true},
		{"a live event", []func(*eventQueue){setLive}, []int64{7}, true, false},
		{"a page after a live event", []func(*eventQueue){setLive, setPage}, []int64{1, 2}, false, true},
		{"dropped events", []func(*eventQueue){setPage, (*eventQueue).dropEvents}, nil, false, true},
		{"a dropped end", []func(*eventQueue){setPage, (*eventQueue).dropPageEnd}, []int64{1, 2}, false, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var q eventQueue
			for _, step := range tt.steps {
				step(&q)
			}
			memory := q.events

			var got []int64
			for q.len() > 0 {
				got = append(got, q.pop().Event.Number)
			}
			require.Equal(t, tt.want, got)
			require.Equal(t, tt.fromFrame, q.fromFrame)
			require.Equal(t, tt.hasPageEnd, q.hasPageEnd())

			require.Nil(t, q.events, "the queue must not pin the page")
			for _, e := range memory {
				require.Zero(t, e, "the page must not pin its events")
			}
		})
	}
}
