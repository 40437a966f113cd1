package eventsrc_test

import (
	"context"
	"iter"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

// onEachKindOfStorage runs a test in virtual time, in memory, over both protocols, and through Join and a wrapper.
func onEachKindOfStorage(t *testing.T, test func(t *testing.T, storage eventsrc.Storage)) {
	t.Helper()
	server := func(t *testing.T, opts ...eventstoretest.Option) eventsrc.Storage {
		return eventsrc.On(eventstoretest.Run(t, append(opts, eventstoretest.InMemory())...).Client(t))
	}

	for name, open := range map[string]func(t *testing.T) eventsrc.Storage{
		"memory":  func(*testing.T) eventsrc.Storage { return eventsrc.Memory() },
		"tcp":     func(t *testing.T) eventsrc.Storage { return server(t) },
		"grpc":    func(t *testing.T) eventsrc.Storage { return server(t, eventstoretest.Dev()) },
		"joined":  func(t *testing.T) eventsrc.Storage { return eventsrc.Join(server(t), eventsrc.Memory()) },
		"wrapped": func(t *testing.T) eventsrc.Storage { return struct{ eventsrc.Storage }{server(t)} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, open(t)) })
		})
	}
}

// numbersOf returns the event numbers that a sequence yields, and the error with which it ends.
func numbersOf[T any](all iter.Seq2[T, error], number func(T) int64) (numbers []int64, _ error) {
	for value, err := range all {
		if err != nil {
			return numbers, err
		}
		numbers = append(numbers, number(value))
	}
	return numbers, nil
}

func numberOfEvent(e accountEvent) int64            { return e.Event.Number }
func numberOfState(s eventsrc.State[Account]) int64 { return s.Sequence }

func TestWhereFollowBegins(t *testing.T) {
	onEachKindOfStorage(t, func(t *testing.T, storage eventsrc.Storage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		for key, tt := range map[string]struct {
			stored int // two more events follow after a minute
			from   eventstore.Checkpoint
			want   []int64 // nil for ErrBeyondEnd
		}{
			"end":                {2, eventstore.End, []int64{2, 3}},
			"end of no events":   {0, eventstore.End, []int64{0, 1}},
			"after -1":           {1, eventstore.After(-1), []int64{0, 1, 2}},
			"after -1, unused":   {0, eventstore.After(-1), []int64{0, 1}},
			"after the last":     {2, eventstore.After(1), []int64{2, 3}},
			"at one to come":     {2, eventstore.At(3), []int64{3}},
			"after the next":     {2, eventstore.After(2), nil},
			"after 0, unused":    {0, eventstore.After(0), nil},
			"after a far number": {2, eventstore.After(1 << 40), nil},
			"after the highest":  {2, eventstore.After(math.MaxInt64), nil},
		} {
			mustDeposit(t, accounts, key, tt.stored)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			wantErr := context.DeadlineExceeded
			if tt.want == nil {
				wantErr = subscription.ErrBeyondEnd
			}
			check := func(got []int64, err error) {
				assert.Equal(t, tt.want, got, key)
				assert.ErrorIs(t, err, wantErr, key)
			}

			go func() { check(numbersOf(stream.Follow(ctx, key, tt.from), numberOfEvent)) }()
			go func() { check(numbersOf(accounts.Follow(ctx, key, tt.from), numberOfState)) }()
			time.Sleep(time.Minute)
			mustDeposit(t, accounts, key, 2)
			time.Sleep(2 * time.Minute)
			cancel()
		}
	})
}

func TestARemovedEventIsNotBeyondTheEnd(t *testing.T) {
	onEachKindOfStorage(t, func(t *testing.T, storage eventsrc.Storage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		mustDeposit(t, accounts, "7", 3)
		require.NoError(t, storage.TruncateBefore(t.Context(), "account-7", 3))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		require.ErrorIs(t, first(stream.Follow(ctx, "7", eventstore.After(3))), subscription.ErrBeyondEnd)
		require.ErrorIs(t, first(accounts.Follow(ctx, "7", eventstore.After(3))), subscription.ErrBeyondEnd)
		require.ErrorIs(t, first(stream.Follow(ctx, "7", eventstore.After(1))), eventsrc.ErrTruncated)
		require.ErrorIs(t, first(stream.Follow(ctx, "7", eventstore.After(2))), context.DeadlineExceeded)
	})
}

func TestAfterMinusOneIsStartForEventsAndHistory(t *testing.T) {
	stream, accounts := newAccounts(eventsrc.Memory(), accountConfig{})
	mustDeposit(t, accounts, "7", 2)

	events, err := numbersOf(stream.Events(t.Context(), "7", eventstore.After(-1)), numberOfEvent)
	require.NoError(t, err)
	require.Equal(t, []int64{0, 1}, events)

	states, err := numbersOf(accounts.History(t.Context(), "7", eventstore.After(-1)), numberOfState)
	require.NoError(t, err)
	require.Equal(t, []int64{0, 1}, states)

	require.ErrorIs(t, first(stream.Follow(t.Context(), "7", eventstore.After(-2))), eventstore.ErrArgument)
	require.ErrorIs(t, first(accounts.Follow(t.Context(), "", eventstore.End)), eventstore.ErrArgument)
}
