package eventsrc_test

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

var numberEvents = typed.NewRegistry[int](typed.JSON[int]("written"))

// beforeFollow is a storage that calls a function between the loading of a state and the subscription.
type beforeFollow struct {
	eventsrc.Storage
	do func()
}

func (s beforeFollow) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	s.do()
	return s.Storage.Follow(ctx, stream, from)
}

// followSums follows the sum of the stream sum-1 for a minute.
func followSums(t *testing.T, storage eventsrc.Storage, from eventstore.Checkpoint) (sums []int, end error) {
	t.Helper()
	view := eventsrc.NewView(eventsrc.NewStream(storage, "sum", numberEvents), eventsrc.ViewConfig[int, int]{
		Evolve: func(sum int, e typed.Event[int]) int { return sum + e.Value },
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for state, err := range view.Follow(ctx, "1", from) {
		if end = err; err == nil {
			sums = append(sums, state.Value)
		}
	}
	return sums, end
}

func TestFollowEndsAfterARestore(t *testing.T) {
	for name, restored := range map[string][]string{"shorter": nil, "as long": {"20"}, "longer": {"20", "30"}} {
		run := func(when string, test func(*testing.T, *restore.Pair)) {
			t.Run(name+"/"+when, func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					p.Write(t, "sum-1", "1")
					p.Original.Write(t, "sum-1", "2")
					p.Backup.Write(t, "sum-1", restored...)
					test(t, p)
				})
			})
		}
		run("after events", func(t *testing.T, p *restore.Pair) {
			time.AfterFunc(time.Second, p.Restore)
			sums, err := followSums(t, eventsrc.On(p.Client), eventstore.Start)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.Equal(t, []int{1, 3}, sums)
		})
		run("after the load", func(t *testing.T, p *restore.Pair) {
			sums, err := followSums(t, beforeFollow{eventsrc.On(p.Client), p.Restore}, eventstore.After(1))
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.Empty(t, sums)
		})
		run("joined", func(t *testing.T, p *restore.Pair) {
			time.AfterFunc(time.Second, p.Restore)
			sums, err := followSums(t, eventsrc.Join(eventsrc.On(p.Client), eventsrc.Memory()), eventstore.Start)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.Equal(t, []int{1, 3}, sums)
		})
	}
}

func TestFollowOutlastsWhatIsNoRestore(t *testing.T) {
	run := func(name string, test func(*testing.T, *restore.Pair) eventsrc.Storage) {
		t.Run(name, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Write(t, "sum-1", "1")
				p.Original.Write(t, "sum-1", "2")
				sums, err := followSums(t, test(t, p), eventstore.After(1))
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Empty(t, sums)
			})
		})
	}
	run("a leader that is not ready", func(t *testing.T, p *restore.Pair) eventsrc.Storage {
		time.AfterFunc(time.Second, p.Restore)
		time.AfterFunc(5*time.Second, func() { p.Backup.Write(t, "sum-1", "2") })
		return eventsrc.On(p.Client)
	})
	run("a deleted event", func(t *testing.T, p *restore.Pair) eventsrc.Storage {
		return beforeFollow{eventsrc.On(p.Client), func() { require.NoError(t, p.Client.TruncateBefore(t.Context(), "sum-1", 2)) }}
	})
	run("a stream that is not copied yet", func(t *testing.T, p *restore.Pair) eventsrc.Storage {
		return eventsrc.Join(eventsrc.On(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)), eventsrc.On(p.Client))
	})
}

// followsWith is a storage with another Follow.
type followsWith struct {
	eventsrc.Storage
	follow func(ctx context.Context, from int64) error
}

func (s followsWith) Follow(ctx context.Context, _ string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		yield(eventstore.ResolvedEvent{}, s.follow(ctx, from))
	}
}

func TestAStorageMayFollowAnotherStreamWithItsContext(t *testing.T) {
	errAnnounced := errors.New("a change was announced")
	for name, receive := range map[string]func(context.Context, *eventstore.Client, int64) error{
		"a subscription": func(ctx context.Context, c *eventstore.Client, from int64) error {
			sub, err := subscription.Open(ctx, c, subscription.Config{Stream: "news", From: eventstore.At(from)})
			if err != nil {
				return err
			}
			_, err = sub.Recv(ctx)
			return errors.Join(err, sub.Close())
		},
		"another storage": func(ctx context.Context, c *eventstore.Client, from int64) (err error) {
			for _, err = range eventsrc.On(c).Follow(ctx, "news", from) {
				break
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Write(t, "sum-1", "1", "2")
				p.Write(t, "news", "1", "2", "3")
				_, err := followSums(t, followsWith{eventsrc.On(p.Client), func(ctx context.Context, from int64) error {
					return cmp.Or(receive(ctx, p.Client, from), errAnnounced)
				}}, eventstore.After(1))
				require.ErrorIs(t, err, errAnnounced)
			})
		})
	}
}

// ofTenant is a storage that renames its streams.
type ofTenant struct{ eventsrc.Storage }

func (s ofTenant) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	return s.Storage.ReadPage(ctx, "tenant_"+stream, from, count)
}

func (s ofTenant) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return s.Storage.Follow(ctx, "tenant_"+stream, from)
}

func TestFollowNoticesARestoreThroughAStorageThatRenamesStreams(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "tenant_sum-1", "1")
		p.Backup.Write(t, "tenant_sum-1", "10", "20")
		sums, err := followSums(t, beforeFollow{ofTenant{eventsrc.On(p.Client)}, p.Restore}, eventstore.After(0))
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		require.Empty(t, sums)
	})
}
