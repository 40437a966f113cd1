package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// storedEvents returns the events of a stream, such as `money-deposited {"Cents":5}`.
func storedEvents(t *testing.T, storage eventsrc.Storage, stream string) []string {
	t.Helper()
	page, err := storage.ReadPage(t.Context(), stream, 0, eventstore.MaxPageSize)
	require.NoError(t, err)
	require.True(t, page.End)
	texts := make([]string, len(page.Events))
	for i, e := range page.Events {
		require.Equal(t, int64(i), e.Event.Number)
		texts[i] = fmt.Sprintf("%s %s", e.Event.Type, e.Event.Data)
	}
	return texts
}

func hasCents(cents int64) func(Account) error {
	return func(a Account) error {
		if a.Cents != cents {
			return fmt.Errorf("there are %d cents, not %d", a.Cents, cents)
		}
		return nil
	}
}

func TestSaveStoresAllOperationsInOneAppend(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		counted := &spy{Storage: storage}
		stream, accounts := newAccounts(counted, accountConfig{})
		cause := eventstore.ResolvedEvent{Event: &eventstore.Event{Stream: "order-1", ID: uuid.New(), Type: "paid"}}
		result, err := stream.Save(ctx, "7",
			stream.IfSequence(-1, Opened{"Ann"}).With(eventsrc.With("by", "Eve"), eventsrc.With("try", 1)),
			accounts.If("7", hasCents(0), Deposited{5}, Deposited{6}).With(eventsrc.CausedBy(cause)),
			stream.Insert(Withdrawn{1}),
			stream.Insert(),
		)
		require.NoError(t, err)
		require.Equal(t, eventsrc.Result{Sequence: 3}, result)
		require.Equal(t, int64(1), counted.appends.Load())
		require.Equal(t, []string{
			`account-opened {"Owner":"Ann"}`, `money-deposited {"Cents":5}`, `money-deposited {"Cents":6}`, `money-withdrawn {"Cents":1}`,
		}, storedEvents(t, storage, "account-7"))

		page, err := storage.ReadPage(ctx, "account-7", 0, 4)
		require.NoError(t, err)
		ids := make(map[uuid.UUID]bool)
		for i, want := range []string{
			`{"by": "Eve", "try": 1}`,
			fmt.Sprintf(`{"$causationId": %q, "$correlationId": %[1]q}`, cause.Event.ID),
			fmt.Sprintf(`{"$causationId": %q, "$correlationId": %[1]q}`, cause.Event.ID),
			`{}`,
		} {
			metadata := regexp.MustCompile(`"eventsrcTime":"[^"]*",|,?"eventsrcTime":"[^"]*"`).ReplaceAll(page.Events[i].Event.Metadata, nil)
			require.JSONEq(t, want, string(metadata))
			ids[page.Events[i].Event.ID] = true
		}
		require.Len(t, ids, 4)
	})
}

func TestIfSequence(t *testing.T) {
	e := Deposited{1}
	for _, test := range []struct {
		name       string
		operations func(s accountStream) []eventsrc.Operation[AccountEvent]
		wrong      []eventsrc.SequenceError // nil: the events are stored
	}{
		{"right", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(1, e)}
		}, nil},
		{"too low", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(0, e)}
		}, []eventsrc.SequenceError{{Expected: 0, Actual: 1}}},
		{"too high", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(2, e)}
		}, []eventsrc.SequenceError{{Expected: 2, Actual: 1}}},
		{"much too high", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(math.MaxInt64, e)}
		}, []eventsrc.SequenceError{{Expected: math.MaxInt64, Actual: 1}}},
		{"not empty", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(-1, e)}
		}, []eventsrc.SequenceError{{Expected: -1, Actual: 1}}},
		{"after other operations", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.Insert(e, e), s.IfSequence(3, e), s.Insert(), s.IfSequence(4, e)}
		}, nil},
		{"without the events of earlier operations", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.Insert(e, e, e), s.IfSequence(1, e)}
		}, []eventsrc.SequenceError{{Expected: 1, Actual: 4}}},
		{"one right, two wrong", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(5), s.IfSequence(1, e), s.IfSequence(1, e)}
		}, []eventsrc.SequenceError{{Expected: 5, Actual: 1}, {Expected: 1, Actual: 2}}},
		{"without events, right", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(1)}
		}, nil},
		{"without events, wrong", func(s accountStream) []eventsrc.Operation[AccountEvent] {
			return []eventsrc.Operation[AccountEvent]{s.IfSequence(7)}
		}, []eventsrc.SequenceError{{Expected: 7, Actual: 1}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
				stream, _ := newAccounts(storage, accountConfig{})
				_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}, Deposited{5}))
				require.NoError(t, err)

				result, err := stream.Save(t.Context(), "7", test.operations(stream)...)
				stored := storedEvents(t, storage, "account-7")
				require.Equal(t, int64(len(stored)-1), result.Sequence)
				if test.wrong == nil {
					require.NoError(t, err)
					return
				}
				require.Len(t, stored, 2, "all or nothing")
				var rejected *eventsrc.RejectedError
				require.ErrorAs(t, err, &rejected)
				require.Equal(t, int64(1), rejected.Sequence)
				require.Len(t, rejected.Reasons, len(test.wrong))
				for i, reason := range rejected.Reasons {
					var sequence *eventsrc.SequenceError
					require.ErrorAs(t, reason, &sequence)
					require.Equal(t, test.wrong[i].Expected, sequence.Expected)
					require.Equal(t, test.wrong[i].Actual, sequence.Actual)
					require.ErrorContains(t, err, reason.Error())
				}
			})
		})
	}
}

func TestAWrongSequenceIsRejectedWithoutRetriesToo(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream := eventsrc.NewStream(storage, "account", accountEvents, eventsrc.WithBackoff(eventsrc.Delays()))
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}))
		require.NoError(t, err)
		_, err = stream.Save(t.Context(), "7", stream.IfSequence(5, Deposited{5}))
		var rejected *eventsrc.RejectedError
		require.ErrorAs(t, err, &rejected)
	})
}

func TestSeveralViewsInOneSave(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		ctx := t.Context()
		stream, accounts := newAccounts(storage, accountConfig{})
		counts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, int]{
			Evolve: func(count int, _ typed.Event[AccountEvent]) int { return count + 1 },
		})
		hasCount := func(want int) func(int) error {
			return func(count int) error {
				if count != want {
					return fmt.Errorf("there are %d events, not %d", count, want)
				}
				return nil
			}
		}
		result, err := stream.Save(ctx, "7",
			stream.Insert(Opened{"Ann"}),
			accounts.If("7", hasCents(0), Deposited{5}),
			counts.If("7", hasCount(2), Deposited{6}),
			accounts.If("7", hasCents(11), Withdrawn{1}),
			counts.If("7", hasCount(4)),
			stream.IfSequence(3),
		)
		require.NoError(t, err)
		require.Equal(t, eventsrc.Result{Sequence: 3}, result)

		result, err = stream.Save(ctx, "7",
			accounts.If("7", hasCents(1), Deposited{5}), // wrong
			stream.IfSequence(4, Deposited{6}),
			counts.If("7", hasCount(2)), // wrong
		)
		require.EqualError(t, err, `nothing was stored in "account-7": there are 10 cents, not 1; there are 5 events, not 2`)
		require.Equal(t, int64(3), result.Sequence)

		account, err := accounts.Get(ctx, "7", eventsrc.AtLeast(0))
		require.NoError(t, err)
		require.Equal(t, Account{"Ann", 10}, account.Value, "the value in memory has no event that was not stored")
		count, err := counts.Get(ctx, "7", eventsrc.AtLeast(0))
		require.NoError(t, err)
		require.Equal(t, 4, count.Value)
	})
}

func TestSaveWithoutOperations(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, _ := newAccounts(storage, accountConfig{})
		for sequence := int64(-1); sequence < 2; sequence++ {
			result, err := stream.Save(t.Context(), "7")
			require.NoError(t, err)
			require.Equal(t, eventsrc.Result{Sequence: sequence}, result)
			result, err = stream.Save(t.Context(), "7", stream.Insert())
			require.NoError(t, err)
			require.Equal(t, eventsrc.Result{Sequence: sequence}, result)
			_, err = stream.Save(t.Context(), "7", stream.Insert(Deposited{5}))
			require.NoError(t, err)
		}
	})
}

func TestSaveOfManyEvents(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		const count = 6000 // more than a page
		stream, accounts := newAccounts(storage, accountConfig{})
		events := make([]AccountEvent, count)
		for i := range events {
			events[i] = Deposited{int64(i)}
		}
		for i := range int64(2) {
			result, err := stream.Save(t.Context(), "7", accounts.If("7", hasCents(i*count*(count-1)/2), events...))
			require.NoError(t, err)
			require.Equal(t, eventsrc.Result{Sequence: (i+1)*count - 1}, result)
		}
		_, other := newAccounts(storage, accountConfig{})
		for _, view := range []accountView{accounts, other} {
			account, err := view.Get(t.Context(), "7")
			require.NoError(t, err)
			require.Equal(t, int64(count*(count-1)), account.Value.Cents)
			require.Equal(t, int64(2*count-1), account.Sequence)
		}
	})
}

// unknownEvent is not in the registry.
type unknownEvent struct{}

func (unknownEvent) accountEvent() {}

func TestMistakesInSave(t *testing.T) {
	storage := eventsrc.Memory()
	stream, accounts := newAccounts(storage, accountConfig{})
	_, others := newAccounts(storage, accountConfig{})
	good := stream.Insert(Deposited{5})
	accept := func(Account) error { return nil }
	for _, test := range []struct {
		name, key  string
		operations []eventsrc.Operation[AccountEvent]
		want       error
	}{
		{"an empty key", "", nil, eventstore.ErrArgument},
		{"another key", "7", []eventsrc.Operation[AccountEvent]{good, accounts.If("8", accept)}, eventstore.ErrArgument},
		{"an empty key of a view", "7", []eventsrc.Operation[AccountEvent]{good, accounts.If("", accept)}, eventstore.ErrArgument},
		{"a view of another Stream", "7", []eventsrc.Operation[AccountEvent]{good, others.If("7", accept)}, eventstore.ErrArgument},
		{"a sequence that no stream has", "7", []eventsrc.Operation[AccountEvent]{good, stream.IfSequence(-2, Deposited{})}, eventstore.ErrArgument},
		{"an unknown type", "7", []eventsrc.Operation[AccountEvent]{good, stream.Insert(unknownEvent{})}, typed.ErrUnknownType},
		{"no event", "7", []eventsrc.Operation[AccountEvent]{good, stream.Insert(nil)}, typed.ErrUnknownType},
	} {
		t.Run(test.name, func(t *testing.T) {
			result, err := stream.Save(t.Context(), test.key, test.operations...)
			require.ErrorIs(t, err, test.want)
			require.False(t, eventstore.MaybeApplied(err))
			require.Equal(t, int64(-1), result.Sequence)
			require.Empty(t, storedEvents(t, storage, "account-7"))
		})
	}
	_, err := stream.Save(t.Context(), "7", good.With(eventsrc.With("x", func() {})))
	require.ErrorContains(t, err, "func()", "metadata that JSON cannot store")
	require.Empty(t, storedEvents(t, storage, "account-7"))
}

func TestAnEventThatCannotBeReadBackIsNotStored(t *testing.T) {
	errRead := errors.New("unreadable")
	events := typed.NewRegistry[AccountEvent](typed.Encoded("opened",
		func(Opened) ([]byte, error) { return []byte("x"), nil }, func([]byte) (Opened, error) { return Opened{}, errRead }))
	storage := eventsrc.Memory()
	stream := eventsrc.NewStream(storage, "account", events)
	_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{}))
	require.ErrorIs(t, err, errRead)
	require.Empty(t, storedEvents(t, storage, "account-7"))
}

func TestAnErrorOfTheStorageLeavesTheViewRight(t *testing.T) {
	errDisk := errors.New("the disk is full")
	for _, mode := range []string{"append", "read"} {
		t.Run(mode, func(t *testing.T) {
			var broken error
			fail := func(context.Context, string) error { return broken }
			storage := &spy{Storage: eventsrc.Memory()}
			stream, accounts := newAccounts(storage, accountConfig{})
			_, err := accounts.Update(t.Context(), "7", store(Opened{"Ann"}, Deposited{5}))
			require.NoError(t, err)

			if mode == "append" {
				storage.beforeAppend = fail
			} else {
				storage.beforeRead = fail
			}
			broken = errDisk
			_, err = stream.Save(t.Context(), "7", accounts.If("7", hasCents(6), Deposited{5}), stream.Insert(Deposited{6}))
			if mode == "append" { // the answer needs a read, but no append
				var rejected *eventsrc.RejectedError
				require.ErrorAs(t, err, &rejected)
				_, err = accounts.Update(t.Context(), "7", store(Deposited{5}))
			}
			require.ErrorIs(t, err, errDisk)

			broken = nil
			after, err := accounts.Update(t.Context(), "7", withdraw(2))
			require.NoError(t, err)
			require.Equal(t, Account{"Ann", 3}, after.Value)
			require.Equal(t, int64(2), after.Sequence)
		})
	}
}
