package saga

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

func after(n int64) eventstore.Checkpoint {
	return eventstore.AfterPosition(eventstore.Position{Commit: n, Prepare: n})
}

func TestWhatATakeoverDoesToTheRoster(t *testing.T) {
	type (
		steps    = map[string]entry
		moves    = map[string]eventstore.Checkpoint
		progress = map[string]sagalink.Progress
	)
	held := eventstore.Position{Commit: 40, Prepare: 40}
	running := entry{Since: after(10), Listener: "s"}
	runningAt := func(at eventstore.Checkpoint) entry { return entry{Since: after(10), Listener: "s", At: &at} }
	own := map[string]string{"a": "s", "b": "s"}

	for name, c := range map[string]struct {
		before, want steps
		stored       progress
		wantMoves    moves
	}{
		"the same release": {
			before:    steps{"a": running, "b": running},
			stored:    progress{"s": {At: after(50), Held: []eventstore.Position{held}}},
			want:      steps{"a": running, "b": running},
			wantMoves: moves{},
		},
		"a step that has missed events": {
			before:    steps{"a": running, "b": {Since: after(10), At: new(after(30))}},
			stored:    progress{"s": {At: after(50)}},
			want:      steps{"a": runningAt(after(50)), "b": runningAt(after(30))},
			wantMoves: moves{"s": after(30)},
		},
		"a step that has missed events after a held one, which the move would drop": {
			before:    steps{"a": running, "b": {Since: after(10), At: new(after(45))}},
			stored:    progress{"s": {At: after(50), Held: []eventstore.Position{held}}},
			want:      steps{"a": runningAt(eventstore.AtPosition(held)), "b": runningAt(after(45))},
			wantMoves: moves{"s": eventstore.AtPosition(held)},
		},
		"a held event that has overtaken others": {
			before:    steps{"a": running, "b": running, "c": running},
			stored:    progress{"s": {At: after(30), Held: []eventstore.Position{held}}},
			want:      steps{"a": running, "b": running, "c": {Since: after(10), At: new(after(30))}},
			wantMoves: moves{},
		},
		"a step that starts later": {
			before:    steps{"a": running, "b": {Since: after(60)}},
			stored:    progress{"s": {At: after(50)}},
			want:      steps{"a": running, "b": {Since: after(60), Listener: "s", At: new(after(60))}},
			wantMoves: moves{},
		},
		"a step that the release lacks": {
			before:    steps{"a": running, "b": running, "c": running},
			stored:    progress{"s": {At: after(50), Held: []eventstore.Position{held}}},
			want:      steps{"a": running, "b": running, "c": {Since: after(10), At: new(eventstore.AtPosition(held))}},
			wantMoves: moves{},
		},
		"a crash after the move": {
			before:    steps{"a": runningAt(after(50)), "b": runningAt(after(30))},
			stored:    progress{"s": {At: after(30)}},
			want:      steps{"a": runningAt(after(50)), "b": runningAt(after(30))},
			wantMoves: moves{},
		},
		"a store that has lost the checkpoint": {
			before:    steps{"a": running, "b": running},
			want:      steps{"a": runningAt(after(10)), "b": runningAt(after(10))},
			wantMoves: moves{"s": after(10)},
		},
	} {
		next, moves := (&roster{Steps: c.before}).takenOver(own, c.stored)
		require.Equal(t, c.want, next.Steps, name)
		require.Equal(t, c.wantMoves, moves, name)
	}
}

func TestAStepLosesItsOwnCheckpointWhenItsListenerReachesIt(t *testing.T) {
	r := &roster{Steps: map[string]entry{
		"reached":            {Listener: "s", At: new(after(30))},
		"ahead":              {Listener: "s", At: new(after(50))},
		"at since":           {Since: after(60), Listener: "s", At: new(after(60))},
		"lacking":            {At: new(after(20))},
		"of another release": {Listener: "s", At: new(after(20))},
	}}

	require.Equal(t, map[string]entry{
		"reached":            {Listener: "s"},
		"ahead":              {Listener: "s", At: new(after(50))},
		"at since":           {Since: after(60), Listener: "s"},
		"lacking":            {At: new(after(20))},
		"of another release": {Listener: "s", At: new(after(20))},
	}, r.settled(map[string]string{"reached": "s", "ahead": "s", "at since": "s"}, map[string]eventstore.Checkpoint{"s": after(30)}).Steps)
}
