package indexes

import (
	"context"
	"errors"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// countingLog counts the records that it yields.
type countingLog struct {
	store.Store
	records int
	err     error // of Log
}

func (l *countingLog) counting(yield func(*store.Record) bool) func(*store.Record) bool {
	return func(r *store.Record) bool {
		l.records++
		return yield(r)
	}
}

func (l *countingLog) Log(from store.Position, at int64, yield func(*store.Record) bool) error {
	if l.err != nil {
		return l.err
	}
	return l.Store.Log(from, at, l.counting(yield))
}

func (l *countingLog) LogBackward(before store.Position, at int64, yield func(*store.Record) bool) error {
	return l.Store.LogBackward(before, at, l.counting(yield))
}

// newLog returns a log with 10,000 events at the positions from 0 on. Each thousandth has the type "rare".
func newLog(t *testing.T) *countingLog {
	t.Helper()
	log := store.NewMemory(0)
	for n := range int64(10_000) {
		r := store.Record{Stream: "a", Number: n, Type: "usual", Commit: n, Prepare: n}
		if n%1000 == 0 {
			r.Type = "rare"
		}
		require.NoError(t, log.Stage(n+1, r))
	}
	require.NoError(t, log.Commit())
	return &countingLog{Store: log}
}

func walked(t *testing.T, s *Set, page []store.Position, backward bool) (numbers []int64) {
	t.Helper()
	rest, err := s.Walk(page, backward, func(r *store.Record) bool {
		numbers = append(numbers, r.Number)
		return true
	})
	require.NoError(t, err)
	require.Empty(t, rest)
	return numbers
}

func TestOnlyTheFirstReadExaminesTheWholeLog(t *testing.T) {
	log := newLog(t)
	s := New(log)
	require.Zero(t, log.records)
	last, err := s.Last(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 9999, last)
	require.Equal(t, 10_000, log.records)

	for backward, from := range map[bool]int64{false: 0, true: math.MaxInt64} {
		log.records = 0
		page, err := s.Page(t.Context(), "$idx-et-rare", from, backward, 99)
		require.NoError(t, err)
		require.Len(t, walked(t, s, page, backward), 10)
		require.LessOrEqual(t, log.records, 10*(1+maxGap))
	}
}

func TestWalkSkipsWhatAScavengeHasRemovedSinceThePage(t *testing.T) {
	log := newLog(t)
	s := New(log)
	forward, err := s.Page(t.Context(), "$idx-all", 0, false, 5)
	require.NoError(t, err)
	backward, err := s.Page(t.Context(), "$idx-all", 4, true, 5)
	require.NoError(t, err)
	removal, err := log.Scavenge(func(r *store.Record) (bool, error) { return r.Number < 5 && r.Number%2 == 0, nil })
	require.NoError(t, err)
	for more := true; more; {
		more, err = removal.Apply()
		require.NoError(t, err)
	}
	require.Equal(t, []int64{1, 3}, walked(t, s, forward, false))
	require.Equal(t, []int64{3, 1}, walked(t, s, backward, true))

	forward, err = s.Page(t.Context(), "$idx-all", 0, false, 3)
	require.NoError(t, err)
	require.Equal(t, []int64{1, 3, 5}, walked(t, s, forward, false), "a new page has no removed events")
}

func TestBuildingGoesOnWhereItWasInterrupted(t *testing.T) {
	log := newLog(t)
	s := New(log)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := s.Last(ended)
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, maxBatch, log.records)

	log.err = errors.New("broken")
	_, err = s.Last(t.Context())
	require.ErrorIs(t, err, log.err)
	_, err = s.Walk([]store.Position{{}}, false, nil)
	require.ErrorIs(t, err, log.err)

	log.err = nil
	page, err := s.Page(t.Context(), "$idx-all", 0, false, math.MaxInt)
	require.NoError(t, err)
	require.Len(t, page, 10_000)
}
