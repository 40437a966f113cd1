package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// first returns the error of the first pair of a sequence.
func first[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		return err
	}
	return nil
}

var checkpoints = []struct {
	from  eventstore.Checkpoint
	first int64
}{
	// The stream has 5 events in the beginning.
	{eventstore.Start, 0},
	{eventstore.At(0), 0},
	{eventstore.After(0), 1},
	{eventstore.At(4), 4},
	{eventstore.After(4), 5},
	{eventstore.At(5), 5},
	{eventstore.At(18), 18},
}

// Several programs store events while others read without an end.
func TestFollow(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		const writers, saves = 3, 15
		stream, accounts := newAccounts(storage, accountConfig{})
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}, Deposited{1}, Deposited{1}, Deposited{1}, Deposited{1}))
		require.NoError(t, err)
		const last = 4 + writers*saves

		var running sync.WaitGroup
		errs := make([]error, 2*len(checkpoints)+writers)
		for i, c := range checkpoints {
			running.Go(func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				next := c.first
				for e, err := range stream.Follow(ctx, "7", c.from) {
					if err != nil {
						errs[i] = endOfFollow(err, next, last)
						break
					}
					if e.Event.Number != next {
						errs[i] = fmt.Errorf("got the event %d instead of %d", e.Event.Number, next)
						break
					}
					if next++; next > last {
						cancel() // and the sequence ends by itself
					}
				}
			})
			running.Go(func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				next := c.first
				for s, err := range accounts.Follow(ctx, "7", c.from) {
					if err != nil {
						errs[len(checkpoints)+i] = endOfFollow(err, next, last)
						break
					}
					if s.Sequence != next || s.Value != (Account{"Ann", next}) {
						errs[len(checkpoints)+i] = fmt.Errorf("got the state %v instead of %d", s, next)
						break
					}
					if next++; next > last {
						cancel()
					}
				}
			})
		}
		for i := range writers {
			writer, _ := newAccounts(storage, accountConfig{})
			running.Go(func() {
				for range saves {
					_, err := writer.Save(t.Context(), "7", writer.Insert(Deposited{1}))
					errs[2*len(checkpoints)+i] = errors.Join(errs[2*len(checkpoints)+i], err)
				}
			})
		}
		running.Wait()
		require.NoError(t, errors.Join(errs...))
	})
}

// endOfFollow returns an error if a sequence has ended in a wrong way.
func endOfFollow(err error, next, last int64) error {
	if errors.Is(err, context.Canceled) && next == last+1 {
		return nil
	}
	return fmt.Errorf("ended before the event %d: %w", next, err)
}

func TestFollowAStreamThatDoesNotExistYet(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		numbers := eventsrc.NewValues[int](storage, "number")
		texts := eventsrc.Map(numbers, func(n int) string { return fmt.Sprint(n) })
		written := make(chan error)
		go func() {
			for _, o := range []eventsrc.ValueOperation[int]{eventsrc.Put(1), eventsrc.Put(2), eventsrc.Delete[int](), eventsrc.Put(3)} {
				_, err := numbers.Save(t.Context(), "a", o)
				written <- err
			}
		}()
		var got []string
		require.NoError(t, func() error {
			next, stop := iter.Pull2(texts.Follow(t.Context(), "a", eventstore.Start))
			defer stop()
			for range 4 {
				if err := <-written; err != nil {
					return err
				}
				s, err, _ := next()
				if err != nil {
					return err
				}
				got = append(got, s.Value+"/"+s.Status.String())
			}
			return nil
		}())
		require.Equal(t, []string{"1/value", "2/value", "/deleted", "3/value"}, got)
	})
}

func TestFollowWithAnEndedContext(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		_, err := stream.Save(t.Context(), "7", stream.Insert(Opened{"Ann"}, Deposited{1}))
		require.NoError(t, err)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, lastOf(stream.Follow(ended, "7", eventstore.Start)), context.Canceled)
		require.ErrorIs(t, lastOf(accounts.Follow(ended, "7", eventstore.After(0))), context.Canceled)
	})
}

func TestFollowOfAView(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, _ eventsrc.SnapshotStorage) {
		stream, _ := newAccounts(storage, accountConfig{})
		byKey := eventsrc.NewView(stream, accountConfig{
			StreamKey: func(string) string { return "all" },
			Keys:      ownersOf,
			Evolve:    evolve,
		})
		_, err := stream.Save(t.Context(), "all", stream.Insert(Opened{"Ann"}, Opened{"Bob"}, Deposited{1}, Opened{"Bob"}, Deposited{2}))
		require.NoError(t, err)
		for _, test := range []struct {
			key  string
			from eventstore.Checkpoint
			want []int64
		}{{"Ann", eventstore.Start, []int64{0, 2, 4}}, {"Bob", eventstore.After(1), []int64{2, 3, 4}}, {"Ann", eventstore.At(3), []int64{4}}} {
			var sequences, history []int64
			for s, err := range byKey.Follow(t.Context(), test.key, test.from) {
				require.NoError(t, err)
				require.Equal(t, test.key, s.Value.Owner)
				if sequences = append(sequences, s.Sequence); s.Sequence == 4 {
					require.Equal(t, int64(3), s.Value.Cents)
					break
				}
			}
			require.Equal(t, test.want, sequences)
			for s, err := range byKey.History(t.Context(), test.key, test.from) {
				require.NoError(t, err)
				history = append(history, s.Sequence)
			}
			require.Equal(t, test.want, history)
		}
	})
}

// ownersOf returns the keys of a view of all accounts: a deposit is for everybody.
func ownersOf(e typed.Event[AccountEvent]) []string {
	if e, ok := e.Value.(Opened); ok {
		return []string{e.Owner}
	}
	return []string{"Ann", "Bob"}
}
