package eventsrc_test

import (
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

func TestSequences(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		random := rand.New(rand.NewPCG(9, 10))
		stream, accounts := newAccounts(storage, accountConfig{})
		last := int64(-1)
		for range 50 {
			events := make([]AccountEvent, random.IntN(4))
			for i := range events {
				events[i] = Deposited{1}
			}
			result, err := stream.Save(ctx, "7", stream.IfSequence(last, events...))
			require.NoError(t, err)
			last += int64(len(events))
			require.Equal(t, last, result.Sequence)
			now, err := accounts.Get(ctx, "7")
			require.NoError(t, err)
			require.Equal(t, last, now.Sequence)
			require.Equal(t, last+1, now.Value.Cents)
		}
		number := int64(0)
		for e, err := range stream.Events(ctx, "7", eventstore.Start) {
			require.NoError(t, err)
			require.Equal(t, number, e.Event.Number, "the first event has the number 0, and the next one the next number")
			require.Equal(t, "account-7", e.Event.Stream)
			number++
		}
		require.Equal(t, last+1, number)
	})
}

// Several processes write to the same streams without any coordination.
func TestSequencesOfManyWriters(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		const writers, saves = 6, 15
		var running sync.WaitGroup
		errs := make([]error, writers)
		sequences := make([][]int64, writers) // of the first event of each save
		for i := range writers {
			stream, accounts := newAccounts(storage, accountConfig{})
			running.Go(func() {
				for n := range saves {
					var last int64
					var err error
					if n%2 == 0 {
						var result eventsrc.Result
						result, err = stream.Save(t.Context(), "7", stream.Insert(Deposited{int64(i)}, Withdrawn{int64(i)}))
						last = result.Sequence
					} else {
						var after eventsrc.State[Account]
						after, err = accounts.Update(t.Context(), "7", store(Deposited{int64(i)}, Withdrawn{int64(i)}))
						last = after.Sequence
					}
					errs[i] = errors.Join(errs[i], err)
					sequences[i] = append(sequences[i], last-1)
				}
			})
		}
		running.Wait()
		require.NoError(t, errors.Join(errs...))
		page, err := storage.ReadPage(t.Context(), "account-7", 0, eventstore.MaxPageSize)
		require.NoError(t, err)
		require.Len(t, page.Events, 2*writers*saves)
		for i, all := range sequences {
			require.IsIncreasing(t, all)
			for _, sequence := range all {
				for number := sequence; number < sequence+2; number++ {
					e, err := accountEvents.Decode(page.Events[number])
					require.NoError(t, err)
					require.Equal(t, number, e.Event.Number)
					require.Contains(t, []AccountEvent{Deposited{int64(i)}, Withdrawn{int64(i)}}, e.Value)
				}
			}
		}
	})
}

func TestTheSequenceCountsEventsThatDoNotMatter(t *testing.T) {
	known := typed.NewRegistry[AccountEvent](typed.JSON[Opened]("account-opened"))
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		all, _ := newAccounts(storage, accountConfig{})
		_, err := all.Save(ctx, "7", all.Insert(Deposited{1}, Opened{"Ann"}, Deposited{5}, Opened{"Bob"}, Deposited{5}))
		require.NoError(t, err)
		ownerOnly := func(_ string, s eventsrc.State[string], e typed.Event[AccountEvent]) eventsrc.State[string] {
			if e, ok := e.Value.(Opened); ok {
				return s.With(e.Owner)
			}
			return s
		}
		var skipped int
		for _, test := range []struct {
			name    string
			events  *typed.Registry[AccountEvent]
			history []int64 // the sequences
		}{
			{"the view ignores them", accountEvents, []int64{0, 1, 2, 3, 4}},
			{"Keep", known.Keep(), []int64{0, 1, 2, 3, 4}},
			{"Skip", known.Skip(func(eventstore.ResolvedEvent, error) { skipped++ }), []int64{1, 3}},
		} {
			stream := eventsrc.NewStream(storage, "account", test.events)
			owners := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, string]{EvolveState: ownerOnly})
			for sequence, want := range []string{"", "Ann", "Ann", "Bob", "Bob"} {
				then, err := owners.At(ctx, "7", int64(sequence))
				require.NoError(t, err)
				require.Equal(t, want, then.Value, test.name)
				require.Equal(t, int64(sequence), then.Sequence, test.name)
				require.Equal(t, want == "", then.Status == eventsrc.StatusNone, test.name)
			}
			now, err := owners.Get(ctx, "7")
			require.NoError(t, err)
			require.Equal(t, int64(4), now.Sequence, test.name)
			var history []int64
			for s, err := range owners.History(ctx, "7", eventstore.Start) {
				require.NoError(t, err)
				history = append(history, s.Sequence)
			}
			require.Equal(t, test.history, history, test.name)

			result, err := stream.Save(ctx, "7", stream.IfSequence(4), owners.If("7", func(string) error { return nil }))
			require.NoError(t, err)
			require.Equal(t, int64(4), result.Sequence, test.name)
			now, err = owners.Update(ctx, "7", func(string) ([]AccountEvent, error) { return nil, nil })
			require.NoError(t, err)
			require.Equal(t, int64(4), now.Sequence, test.name)
		}
		require.Positive(t, skipped)

		strict := eventsrc.NewStream(storage, "account", known)
		_, err = eventsrc.NewView(strict, accountConfig{Evolve: evolve}).Get(ctx, "7")
		require.ErrorIs(t, err, typed.ErrUnknownType)
		var decode *typed.DecodeError
		require.ErrorAs(t, err, &decode)
		require.Equal(t, int64(0), decode.Event.Number)
	})
}

func TestEventsFromACheckpoint(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}, Deposited{1}, Deposited{2}))
		require.NoError(t, err)
		for _, test := range []struct {
			from eventstore.Checkpoint
			want []int64
		}{
			{eventstore.Start, []int64{0, 1, 2}},
			{eventstore.At(0), []int64{0, 1, 2}},
			{eventstore.After(0), []int64{1, 2}},
			{eventstore.At(2), []int64{2}},
			{eventstore.After(2), nil},
			{eventstore.At(9), nil},
			{eventstore.At(math.MaxInt64), nil},
		} {
			var numbers, sequences []int64
			for e, err := range stream.Events(t.Context(), "7", test.from) {
				require.NoError(t, err, test.from)
				numbers = append(numbers, e.Event.Number)
			}
			require.Equal(t, test.want, numbers, test.from)
			for s, err := range accounts.History(t.Context(), "7", test.from) {
				require.NoError(t, err, test.from)
				sequences = append(sequences, s.Sequence)
			}
			require.Equal(t, test.want, sequences, test.from)
		}
		require.ErrorIs(t, lastOf(stream.Events(t.Context(), "7", eventstore.End)), eventstore.ErrArgument)
		require.ErrorIs(t, lastOf(accounts.History(t.Context(), "7", eventstore.End)), eventstore.ErrArgument)
		for _, wrong := range []eventstore.Checkpoint{
			eventstore.At(-1), eventstore.After(-2), eventstore.AtPosition(eventstore.Position{}),
		} {
			ctx := t.Context()
			for name, err := range map[string]error{
				"Events":         lastOf(stream.Events(ctx, "7", wrong)),
				"History":        lastOf(accounts.History(ctx, "7", wrong)),
				"Follow":         first(stream.Follow(ctx, "7", wrong)),
				"Follow of view": first(accounts.Follow(ctx, "7", wrong)),
			} {
				require.ErrorIs(t, err, eventstore.ErrArgument, "%s %v", name, wrong)
			}
		}
		for name, err := range map[string]error{
			"Events":         lastOf(stream.Events(t.Context(), "", eventstore.Start)),
			"History":        lastOf(accounts.History(t.Context(), "", eventstore.Start)),
			"Follow":         first(stream.Follow(t.Context(), "", eventstore.Start)),
			"Follow of view": first(accounts.Follow(t.Context(), "", eventstore.Start)),
		} {
			require.ErrorIs(t, err, eventstore.ErrArgument, name)
		}
	})
}

func TestAfterTheHighestNumber(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}))
		require.NoError(t, err)
		for _, err := range stream.Events(t.Context(), "7", eventstore.After(math.MaxInt64)) {
			require.NoError(t, err)
			require.Fail(t, "there is no such event")
		}
		for _, err := range accounts.History(t.Context(), "7", eventstore.After(math.MaxInt64)) {
			require.NoError(t, err)
			require.Fail(t, "there is no such event")
		}
	})
}
