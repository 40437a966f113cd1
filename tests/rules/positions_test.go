package rules

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

func parse(text string) (c eventstore.Checkpoint) {
	must(0, c.UnmarshalText([]byte(text)))
	return c
}

var position = eventstore.AfterPosition(eventstore.Position{})

// The stream has the events 0 to 2 at the start, and then gets event 3.
var starts = []struct {
	name string
	at   eventstore.Checkpoint
	want []int64
	err  error
}{
	{"start", eventstore.Start, []int64{0, 1, 2, 3}, nil},
	{"at 0", eventstore.At(0), []int64{0, 1, 2, 3}, nil},
	{"after 1", eventstore.After(1), []int64{2, 3}, nil},
	{"at 2", eventstore.At(2), []int64{2, 3}, nil},
	{"after the last", eventstore.After(2), []int64{3}, nil},
	{"at the next", eventstore.At(3), []int64{3}, nil},
	{"end", eventstore.End, []int64{3}, nil},
	{"after 9", eventstore.After(9), nil, listener.ErrBeyondEnd},
	{"at 10", eventstore.At(10), nil, nil}, // it names an event to come, and not one that was handled
	{"negative", eventstore.After(-1), nil, eventstore.ErrArgument},
	{"position", position, nil, eventstore.ErrArgument},
}

// A checkpoint means the same in the store and in Config.From, except that From may be beyond the end.
func TestPositionsAtTheStart(t *testing.T) {
	for _, in := range starts {
		for _, isStored := range []bool{true, false} {
			row, wantErr := "stored "+in.name, in.err
			if !isStored {
				row = "from " + in.name
				if errors.Is(wantErr, listener.ErrBeyondEnd) {
					wantErr = nil
				}
			}
			prepare := func(t *testing.T, c *eventstore.Client) (listener.Config, *database) {
				add(t, c, "orders", 3)
				db := newDatabase()
				cfg := listener.Config{Name: name, Stream: "orders"}
				if isStored {
					require.NoError(t, db.Save(t.Context(), name, in.at))
				} else {
					cfg.From = in.at
				}
				return cfg, db
			}

			for _, w := range ways {
				cell(t, row, w.name, func(t *testing.T, c *eventstore.Client) {
					var got seen
					cfg, db := prepare(t, c)
					stop := start(t, w.new(t, c, cfg, db, got.handle).Run)
					time.Sleep(500 * time.Millisecond)
					add(t, c, "orders", 1)
					time.Sleep(time.Minute)
					require.ErrorIs(t, stop(), wantErr)
					require.Equal(t, in.want, got.numbers())
				})
			}
			if wantErr == nil {
				continue
			}
			for column, call := range map[string]func(context.Context, *listener.Listener) error{
				"CatchUp": func(ctx context.Context, l *listener.Listener) error { return l.CatchUp(ctx) },
				"Check":   func(ctx context.Context, l *listener.Listener) error { return l.Check(ctx, time.Hour) },
				"WaitFor": func(ctx context.Context, l *listener.Listener) error { return l.WaitFor(ctx, "orders", 2) },
			} {
				cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
					cfg, db := prepare(t, c)
					require.ErrorIs(t, call(within(t, time.Minute), newPlain(c, cfg, db, ignore)), wantErr)
				})
			}
		}
	}
}

// A group of workers starts where a listener with the same From does.
func TestPositionsOfAGroup(t *testing.T) {
	for _, in := range starts {
		cell(t, in.name, "worker", func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 3)
			settings := persistent.DefaultSettings()
			settings.From = in.at
			sub, err := persistent.CreateAndJoin(t.Context(), c, persistent.Config{Stream: "orders", Group: "group"}, settings)
			if errors.Is(in.err, eventstore.ErrArgument) {
				require.ErrorIs(t, err, eventstore.ErrArgument)
				return
			}
			require.NoError(t, err)
			defer func() { _ = sub.Close() }()

			var got seen
			add(t, c, "orders", 1)
			require.NoError(t, sub.RunEvents(within(t, time.Minute), 1, got.handle))
			require.Equal(t, in.want, got.numbers())
		})
	}
}

// From End on an empty stream, and on an empty log, gets all later events, also across a restart.
func TestPositionsAtTheEndOfNothing(t *testing.T) {
	for _, stream := range []string{"order-1", eventstore.AllStreams} {
		for _, w := range ways {
			cell(t, stream, w.name, func(t *testing.T, c *eventstore.Client) {
				var got seen
				cfg := listener.Config{Name: name, Stream: stream, Where: eventstore.Category("order"), From: eventstore.End}
				l := w.new(t, c, cfg, newDatabase(), got.handle)
				require.NoError(t, l.Run(within(t, 5*time.Second)))
				add(t, c, "order-1", 2)
				require.NoError(t, l.Run(within(t, 5*time.Second)))
				require.Equal(t, []int64{0, 1}, got.numbers())
			})
		}
	}
}

// A running listener gets new events after somebody has saved End to skip a backlog.
func TestPositionsSavedDuringARun(t *testing.T) {
	for _, w := range ways {
		cell(t, "end", w.name, func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 1)
			var got seen
			db := newDatabase()
			stop := start(t, w.new(t, c, listener.Config{Name: name, Stream: "orders"}, db, got.handle).Run)
			time.Sleep(10 * time.Second)
			require.NoError(t, db.Save(t.Context(), name, eventstore.End))
			for range 3 {
				time.Sleep(10 * time.Second)
				add(t, c, "orders", 1)
			}
			time.Sleep(10 * time.Second)
			require.NoError(t, stop())
			require.Equal(t, []int64{0, 1, 2, 3}, got.numbers())
		})
	}
}

// A checkpoint that cannot be one of the stream is refused, and leaves nothing behind.
func TestPositionsThatDoNotFit(t *testing.T) {
	for row, bad := range map[string]eventstore.Checkpoint{
		"negative": eventstore.After(-1), "position": position, "position with a suffix": parse("after C:0/P:0 with epoch 1"),
	} {
		cell(t, row, "subscription", func(t *testing.T, c *eventstore.Client) {
			_, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "orders", From: bad})
			require.ErrorIs(t, err, eventstore.ErrArgument)
		})
		for column, patch := range map[string]listener.PatchConfig{"patch From": {From: bad}, "patch Until": {Until: bad}} {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				add(t, c, "orders", 3)
				l := newPlain(c, listener.Config{Name: name, Stream: "orders"}, newDatabase(), ignore)
				require.NoError(t, l.Run(within(t, 5*time.Second)))
				var got seen
				patch.Name = "fix"
				_, err := l.RunPatch(t.Context(), patch, got.handle)
				require.ErrorIs(t, err, eventstore.ErrArgument)
				_, err = l.RunPatch(t.Context(), listener.PatchConfig{Name: "fix"}, got.handle)
				require.NoError(t, err)
				require.Equal(t, []int64{0, 1, 2}, got.numbers())
			})
		}
		cell(t, row, "Reset", func(t *testing.T, c *eventstore.Client) {
			l := newTx(c, listener.Config{Name: name, Stream: "orders", From: bad}, newDatabase(), ignore)
			err := listener.Reset(t.Context(), l, func(context.Context, int) error {
				t.Error("the data was deleted")
				return nil
			})
			require.ErrorIs(t, err, eventstore.ErrArgument)
		})
	}
}

// A store that keeps text never gets one that it cannot parse again.
func TestANegativePositionHasNoText(t *testing.T) {
	_, err := eventstore.After(-1).MarshalText()
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

// A store returns what it has accepted, and can always be given another checkpoint.
func TestPositionsInStores(t *testing.T) {
	for _, at := range []eventstore.Checkpoint{
		eventstore.Start, eventstore.End, eventstore.At(0), eventstore.After(-1), position, parse("behind C:1/P:1"),
		parse("after 5 held 17-3-40 with epoch 2"),
	} {
		for _, column := range []string{"memory", "file", "stream"} {
			cell(t, at.String(), column, func(t *testing.T, c *eventstore.Client) {
				store := map[string]listener.Store{
					"memory": listener.MemoryStore(), "file": listener.FileStore(t.TempDir()), "stream": listener.StreamStore(c, "cp-"),
				}[column]
				if err := store.Save(t.Context(), name, at); err != nil {
					require.ErrorIs(t, err, eventstore.ErrArgument)
				} else if loaded, err := store.Load(t.Context(), name); err == nil {
					require.Equal(t, at, loaded)
				}
				require.NoError(t, store.Save(t.Context(), name, eventstore.After(1)))
			})
		}
	}
}
