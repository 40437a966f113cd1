package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// Each aggregate of these tests is a list of bids, in the stream lot-1.
type bid struct{ Cents []int }

var (
	bidEvents  = typed.NewRegistry[bid](typed.JSON[bid]("bid"))
	errRefused = errors.New("refused")
)

// bids is one API for the aggregate. Its functions return memory that the library has handed out.
type bids struct {
	// place stores a bid unless check fails, and returns the bids after it. id may be empty.
	place func(ctx context.Context, cents int, id string, check func([]int) error) ([]int, error)
	read  func(ctx context.Context) ([]int, error)
}

// shape is a type of state.
type shape[S any] struct {
	wrap   func([]int) S
	unwrap func(S) []int
	clone  func(S) S
}

func (s shape[S]) evolve(state S, e typed.Event[bid]) S {
	return s.wrap(slices.Concat(s.unwrap(state), e.Value.Cents))
}

type (
	withMap     struct{ Lists map[string][]int }
	withPointer struct{ List *[]int }
)

func aggregateAPIs() map[string]func(*eventstore.Client) bids {
	all := make(map[string]func(*eventstore.Client) bids)
	addAPIs(all, "a map", shape[withMap]{
		wrap:   func(list []int) withMap { return withMap{map[string][]int{"": list}} },
		unwrap: func(s withMap) []int { return s.Lists[""] },
	})

	pointer := shape[withPointer]{
		wrap: func(list []int) withPointer { return withPointer{&list} },
		unwrap: func(s withPointer) []int {
			if s.List == nil {
				return nil
			}
			return *s.List
		},
	}
	addAPIs(all, "a pointer", pointer)
	pointer.clone = func(s withPointer) withPointer { return pointer.wrap(slices.Clone(*s.List)) }
	addAPIs(all, "Clone", pointer)
	return all
}

func requestIDs[O any](id string, option func(string) O) []O {
	if id == "" {
		return nil
	}
	return []O{option(id)}
}

func addAPIs[S any](all map[string]func(*eventstore.Client) bids, kind string, s shape[S]) {
	viewOn := func(storage eventsrc.Storage) (*eventsrc.View[bid, S], func(context.Context) ([]int, error)) {
		view := eventsrc.NewView(eventsrc.NewStream(storage, "lot", bidEvents), eventsrc.ViewConfig[bid, S]{Evolve: s.evolve, Clone: s.clone})
		return view, func(ctx context.Context) ([]int, error) {
			state, err := view.Get(ctx, "1")
			return s.unwrap(state.Value), err
		}
	}

	for name, option := range map[string]func(string) eventsrc.WriteOption{"Update": eventsrc.RequestID, "Once": eventsrc.Once} {
		all[name+" with "+kind] = func(c *eventstore.Client) bids {
			view, read := viewOn(eventsrc.On(c))
			return bids{read: read, place: func(ctx context.Context, cents int, id string, check func([]int) error) ([]int, error) {
				decide := func(state S) ([]bid, error) { return []bid{{[]int{cents}}}, check(s.unwrap(state)) }
				after, err := view.Update(ctx, "1", decide, requestIDs(id, option)...)
				return s.unwrap(after.Value), err
			}}
		}
	}

	all["Transact with "+kind] = func(c *eventstore.Client) bids {
		storage := eventsrc.On(c)
		view, read := viewOn(storage)
		return bids{read: read, place: func(ctx context.Context, cents int, id string, check func([]int) error) ([]int, error) {
			result, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
				state, err := view.Read(tx, "1")
				if err != nil {
					return err
				}
				view.Emit(tx, "1", bid{[]int{cents}})
				return check(s.unwrap(state.Value))
			}, requestIDs(id, eventsrc.RequestID)...)
			if err != nil {
				return nil, err
			}
			after, err := view.At(ctx, "1", result.Tokens[0].Sequence)
			return s.unwrap(after.Value), err
		}}
	}

	all["FoldedStore with "+kind] = func(c *eventstore.Client) bids {
		cfg := atomicstore.Config[bid]{Category: "lot", Events: bidEvents}
		store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[bid, S]{Config: cfg, Fold: s.evolve, Clone: s.clone}))
		return bids{
			read: func(ctx context.Context) ([]int, error) {
				state, err := store.State(ctx, "1")
				return s.unwrap(state), err
			},
			place: func(ctx context.Context, cents int, id string, check func([]int) error) ([]int, error) {
				validate := func(_ context.Context, state S) error { return check(s.unwrap(state)) }
				result, err := store.StoreIfValid(ctx, "1", bid{[]int{cents}}, validate, requestIDs(id, atomicstore.RequestID)...)
				return s.unwrap(result.State), err
			},
		}
	}

	if s.clone != nil {
		return
	}
	all["Values with "+kind] = func(c *eventstore.Client) bids {
		values := eventsrc.NewValues[S](eventsrc.On(c), "lot")
		return bids{
			read: func(ctx context.Context) ([]int, error) {
				state, err := values.Get(ctx, "1")
				return s.unwrap(state.Value), err
			},
			place: func(ctx context.Context, cents int, id string, check func([]int) error) ([]int, error) {
				change, err := values.Save(ctx, "1", func(now eventsrc.State[S]) eventsrc.Decision[S] {
					if err := check(s.unwrap(now.Value)); err != nil {
						return eventsrc.Decision[S]{Kind: eventsrc.Rejected, Reason: err}
					}
					return eventsrc.Put(s.wrap(slices.Concat(s.unwrap(now.Value), []int{cents})))(now)
				}, requestIDs(id, eventsrc.RequestID)...)
				return s.unwrap(change.New.Value), err
			},
		}
	}
}

func anyBid([]int) error { return nil }

// inAggregates runs a row for each API. open starts a process, with a client over gRPC, which Transact needs.
func inAggregates(t *testing.T, row string, test func(t *testing.T, srv *eventstoretest.Server, open func() (bids, *eventstore.Client))) {
	dialect := must(server.ParseDialect("26.1"))
	dialect.TLS = false

	for column, api := range aggregateAPIs() {
		serverCell(t, row, column, func(t *testing.T, srv *eventstoretest.Server) {
			test(t, srv, func() (bids, *eventstore.Client) {
				url := strings.Replace(srv.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
				c := must(eventstore.Connect(t.Context(), url, quiet, eventstore.WithDialer(srv.Dial)))
				t.Cleanup(func() { _ = c.Close() })
				return api(c), c
			})
		}, eventstoretest.WithServer(server.Config{Dialect: dialect}))
	}
}

func TestNoChangeOfAStateReachesTheCache(t *testing.T) {
	for row, change := range map[string]func(context.Context, bids){
		"a refused decision": func(ctx context.Context, b bids) {
			_, _ = b.place(ctx, 1, "", func(list []int) error {
				clear(list)
				return errRefused
			})
		},
		"the result of a refusal": func(ctx context.Context, b bids) {
			list, _ := b.place(ctx, 1, "", func([]int) error { return errRefused })
			clear(list)
		},
		"the result of a query":   func(ctx context.Context, b bids) { clear(must(b.read(ctx))) },
		"the result of a repeat":  func(ctx context.Context, b bids) { clear(must(b.place(ctx, 90, "last", anyBid))) },
		"the result of a command": func(context.Context, bids) {}, // see below
	} {
		inAggregates(t, row, func(t *testing.T, _ *eventstoretest.Server, open func() (bids, *eventstore.Client)) {
			b, _ := open()
			must(b.place(t.Context(), 20, "", anyBid))
			result := must(b.place(t.Context(), 90, "last", anyBid))
			if row == "the result of a command" {
				clear(result)
			}
			change(t.Context(), b)

			var seen []int
			after := must(b.place(t.Context(), 95, "", func(list []int) error {
				seen = slices.Clone(list)
				return nil
			}))
			require.Equal(t, []int{20, 90}, seen)
			require.Equal(t, []int{20, 90, 95}, after)
			require.Equal(t, []int{20, 90, 95}, must(b.read(t.Context())))
		})
	}
}

func TestNoCommandBuildsOnDeletedEvents(t *testing.T) {
	for _, id := range []string{"", "next"} {
		for row, remove := range map[string]func(ctx context.Context, own, other *eventstore.Client){
			"its client deletes": func(ctx context.Context, own, _ *eventstore.Client) {
				must(own.Delete(ctx, "lot-1", eventstore.Any))
			},
			"its client truncates": func(ctx context.Context, own, _ *eventstore.Client) {
				must(0, own.TruncateBefore(ctx, "lot-1", 2))
			},
			"another client has deleted a second ago": func(ctx context.Context, _, other *eventstore.Client) {
				must(other.Delete(ctx, "lot-1", eventstore.Any))
				time.Sleep(1001 * time.Millisecond)
			},
		} {
			inAggregates(t, fmt.Sprintf("%s, ID %q", row, id), func(t *testing.T, _ *eventstoretest.Server, open func() (bids, *eventstore.Client)) {
				b, own := open()
				_, other := open()
				must(b.place(t.Context(), 20, "", anyBid))
				must(b.place(t.Context(), 90, "last", anyBid))
				remove(t.Context(), own, other)

				// Values and atomicstore start over, and the others fail.
				after, err := b.place(t.Context(), 95, id, anyBid)
				if err == nil {
					require.Equal(t, []int{95}, after)
					return
				}
				require.ErrorIs(t, err, eventsrc.ErrTruncated)
				require.False(t, eventstore.MaybeApplied(err))
			})
		}
	}
}

func TestALateRepeatReturnsTheOriginalState(t *testing.T) {
	inAggregates(t, "after 2,000 events", func(t *testing.T, _ *eventstoretest.Server, open func() (bids, *eventstore.Client)) {
		b, c := open()
		must(b.place(t.Context(), 20, "first", anyBid))
		filler := bidEvents.Encode(bid{})[0]
		if first := must(c.LastEvent(t.Context(), "lot-1")); first.Event.Type != filler.Type {
			filler = eventstore.JSONEvent(first.Event.Type, struct{}{})
		}
		filler.ID = [16]byte{}
		must(c.Append(t.Context(), "lot-1", eventstore.Any, slices.Repeat([]eventstore.EventData{filler}, 2000)))

		restarted, _ := open()
		for _, process := range []bids{b, restarted} {
			require.Equal(t, []int{20}, must(process.place(t.Context(), 20, "first", anyBid)))
		}
		require.EqualValues(t, 2000, must(c.LastEvent(t.Context(), "lot-1")).Event.Number)
	})
}

func TestTheReadsOfCommands(t *testing.T) {
	for _, column := range []string{"Update with a map", "Once with a map", "FoldedStore with a map", "Values with a map"} {
		serverCell(t, "reads", column, func(t *testing.T, srv *eventstoretest.Server) {
			var reads atomic.Int64
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.ReadStreamEventsForward {
					reads.Add(1)
				}
				return eventstoretest.Pass
			})
			b := aggregateAPIs()[column](srv.Client(t, quiet))
			readsOf := func(first, end int) int64 {
				reads.Store(0)
				for i := first; i < end; i++ {
					require.Len(t, must(b.place(t.Context(), 1, fmt.Sprint(i), anyBid)), i+1)
				}
				return reads.Load()
			}

			readsOf(0, 2)
			require.Zero(t, readsOf(2, 100), "a busy key")
			time.Sleep(2 * time.Second)
			require.EqualValues(t, 1, readsOf(100, 200), "after a pause")

			readsOf(200, 1300)
			require.LessOrEqual(t, readsOf(0, 1300), int64(5*1300), "a replay")
		})
	}
}

func TestAValidationMaySortThePast(t *testing.T) {
	cell(t, "sort", "Store", func(t *testing.T, c *eventstore.Client) {
		store := must(atomicstore.New(c, atomicstore.Config[bid]{Category: "lot", Events: bidEvents}))
		for _, cents := range []int{20, 90, 95} {
			result := must(store.StoreIfValid(t.Context(), "1", bid{[]int{cents}}, func(_ context.Context, past []typed.Event[bid]) error {
				slices.Reverse(past)
				return nil
			}))
			require.Equal(t, []int{20}, result.Events[0].Value.Cents)
			slices.Reverse(result.Events)
		}
	})
}

func TestAStateKeepsNoMemoryOfAStoredEvent(t *testing.T) {
	cell(t, "Stored", "FoldedStore", func(t *testing.T, c *eventstore.Client) {
		store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[bid, []int]{
			Config: atomicstore.Config[bid]{Category: "lot", Events: bidEvents},
			Fold:   func(_ []int, e typed.Event[bid]) []int { return e.Value.Cents },
		}))
		result := must(store.StoreIfValid(t.Context(), "1", bid{[]int{20}}, func(context.Context, []int) error { return nil }))
		clear(result.Stored[0].Value.Cents)
		require.Equal(t, []int{20}, must(store.State(t.Context(), "1")))
	})
}

func TestOperationsMayShareABuffer(t *testing.T) {
	stream := eventsrc.NewStream(eventsrc.Memory(), "lot", bidEvents)
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[bid, int]{
		Evolve: func(digits int, e typed.Event[bid]) int { return 10*digits + e.Value.Cents[0] },
	})
	buffer := make([]bid, 1)
	with := func(cents int) []bid {
		buffer[0] = bid{[]int{cents}}
		return buffer
	}

	always := func(int) error { return nil }
	must(stream.Save(t.Context(), "1", stream.IfSequence(-1, with(1)...), view.If("1", always, with(2)...), stream.Insert(with(3)...), stream.Insert(with(4)...)))
	require.Equal(t, 1234, must(view.Get(t.Context(), "1")).Value)
}

func TestAShortCallDoesNotEndTheSearchForLaterOnes(t *testing.T) {
	cell(t, "search", "Save", func(t *testing.T, _ *eventstore.Client) {
		storage := eventsrc.Memory()
		first := eventsrc.NewStream(storage, "lot", bidEvents)
		must(first.Save(t.Context(), "1", first.Insert(bid{}).With(eventsrc.RequestID("first"))))
		must(first.Save(t.Context(), "1", first.Insert(make([]bid, 10_000)...)))

		next := eventsrc.NewStream(slowReads{storage}, "lot", bidEvents)
		must(next.Save(within(t, 200*time.Millisecond), "1", next.Insert(bid{}).With(eventsrc.RequestID("short"))))
		require.True(t, must(next.Save(t.Context(), "1", next.Insert(bid{}).With(eventsrc.RequestID("first")))).Repeated)
	})
}

type slowReads struct{ eventsrc.Storage }

func (s slowReads) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	time.Sleep(10 * time.Millisecond)
	return s.Storage.ReadPage(ctx, stream, from, count)
}

func TestAChangeIsNoticedInAStateOfManyFields(t *testing.T) {
	type line struct{ A, B, C, D, E int }
	type order struct {
		Lines []line
		Note  *string
	}
	stream := eventsrc.NewStream(eventsrc.Memory(), "lot", bidEvents)
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[bid, order]{
		Evolve: func(order, typed.Event[bid]) order { return order{Lines: make([]line, 4000)} },
		Logger: slog.New(slog.DiscardHandler),
	})
	must(stream.Save(t.Context(), "1", stream.Insert(bid{})))

	must(view.Get(t.Context(), "1")).Value.Lines[3999].E = 1
	require.Zero(t, must(view.Get(t.Context(), "1")).Value.Lines[3999].E)
}
