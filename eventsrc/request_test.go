package eventsrc_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

func TestARepeatedCallReturnsItsFirstResult(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		deposit(t, accounts, 600)
		_, err := accounts.Update(t.Context(), "7", withdraw(601), eventsrc.RequestID("Überweisung"))
		require.ErrorIs(t, err, errFunds)
		first, err := accounts.Update(t.Context(), "7", withdraw(600), eventsrc.RequestID("Überweisung"))
		require.NoError(t, err, "a call that has stored nothing is decided again")
		require.False(t, first.Repeated)
		saved, err := stream.Save(t.Context(), "7", stream.Insert(Deposited{1}), stream.Insert(Deposited{1}).With(eventsrc.RequestID("b")))
		require.NoError(t, err)
		require.False(t, saved.Repeated)
		deposit(t, accounts, 998)

		for range 2 {
			after, err := accounts.Update(t.Context(), "7", func(Account) ([]AccountEvent, error) { panic("it was called") }, eventsrc.RequestID("Überweisung"))
			require.NoError(t, err)
			require.Equal(t, [2]int64{600, 0}, [2]int64{after.Sequence, after.Value.Cents})
			require.True(t, after.Repeated)
			result, err := stream.Save(t.Context(), "7", stream.IfSequence(-1, Deposited{1}).With(eventsrc.RequestID("b")))
			require.NoError(t, err)
			require.Equal(t, eventsrc.Result{Sequence: 602, Repeated: true}, result)
			requireBalance(t, 1000, accounts)
			stream, accounts = newAccounts(storage, accountConfig{}) // another process
		}
	})
}

func TestRepeatedChangesOfAValue(t *testing.T) {
	storage := eventsrc.Memory()
	operations := []eventsrc.ValueOperation[int]{eventsrc.Put(1), eventsrc.Put(2), eventsrc.Delete[int](), eventsrc.Put(3)}
	var first []eventsrc.Change[int]
	for i := range 2 * len(operations) {
		n := i % len(operations)
		change, err := eventsrc.NewValues[int](storage, "price").Save(t.Context(), "7", operations[n], eventsrc.RequestID(string(rune('a'+n))))
		require.NoError(t, err)
		require.Equal(t, i > n, change.Repeated)
		if first = append(first, change); i > n {
			change.Repeated, change.New.Time = false, first[n].New.Time // that of the computer
			require.Equal(t, first[n], change)
		}
	}
	require.Len(t, storedEvents(t, storage, "price-7"), len(operations))
}

func TestARepeatedCallReadsOnlyTheLastEvents(t *testing.T) {
	storage := &counting{Storage: eventsrc.Memory()}
	_, accounts := newAccounts(storage, accountConfig{})
	deposit(t, accounts, 4000)
	for range 2 {
		storage.events.Store(0)
		after, err := accounts.Update(t.Context(), "7", withdraw(1), eventsrc.RequestID("a"))
		require.NoError(t, err)
		require.EqualValues(t, 3999, after.Value.Cents)
		deposit(t, accounts, 1)
	}
	require.Less(t, storage.events.Load(), int64(2000))
}

func TestARepeatedChangeWhoseEventsAreDeleted(t *testing.T) {
	storage := eventsrc.Memory()
	prices := eventsrc.NewValues[int](storage, "price")
	put := func(price int) (eventsrc.Change[int], error) {
		return prices.Save(t.Context(), "7", eventsrc.Put(price), eventsrc.RequestID(string(rune('a'+price))))
	}
	for price := range 3 {
		_, err := put(price)
		require.NoError(t, err)
	}
	require.NoError(t, storage.TruncateBefore(t.Context(), "price-7", 2))
	change, err := put(2)
	require.NoError(t, err)
	require.Equal(t, eventsrc.Updated, change.Kind)
	_, err = put(1)
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	require.True(t, eventstore.MaybeApplied(err))
}

func TestRequestIDsThatAreRefused(t *testing.T) {
	storage := eventsrc.Memory()
	_, accounts := newAccounts(storage, accountConfig{})
	for name, options := range map[string][]eventsrc.WriteOption{
		"empty":     {eventsrc.RequestID("")},
		"too long":  {eventsrc.RequestID(strings.Repeat("x", 257))},
		"not UTF-8": {eventsrc.RequestID("\xff")},
		"two":       {eventsrc.RequestID("a"), eventsrc.RequestID("b")},
		"wrapped":   {func(events typed.NewEvents) typed.NewEvents { return eventsrc.RequestID("a")(events) }},
	} {
		_, err := accounts.Update(t.Context(), "7", store(Deposited{1}), options...)
		require.ErrorIs(t, err, eventstore.ErrArgument, name)
	}
	require.Empty(t, storedEvents(t, storage, "account-7"))
}

// After the conflict with another process, the IDs need fewer events than the state, so their page begins too late for the view.
func TestAViewDoesNotUseAPageThatBeginsAfterItsState(t *testing.T) {
	storage := eventsrc.Memory()
	stream, accounts := newAccounts(storage, accountConfig{})
	other, _ := newAccounts(storage, accountConfig{})
	_, err := stream.Save(t.Context(), "7", stream.Insert(Deposited{500}).With(eventsrc.RequestID("a")))
	require.NoError(t, err)
	_, err = accounts.Update(t.Context(), "7", withdraw(100), eventsrc.RequestID("b"))
	require.NoError(t, err)
	_, err = other.Save(t.Context(), "7", other.Insert(Deposited{20}))
	require.NoError(t, err)

	after, err := accounts.Update(t.Context(), "7", withdraw(1), eventsrc.RequestID("c"))
	require.NoError(t, err)
	require.EqualValues(t, 419, after.Value.Cents)
}
