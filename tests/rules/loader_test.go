package rules

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// From where does a new process build its state? An earlier one has counted each of 10 events as 10, and may have left
// a snapshot. The new one counts each event that it applies as 1, and there are 3 more.
func TestWhereALoadBegins(t *testing.T) {
	type setup func(*testing.T, *eventstore.Client)
	truncate := func(before int64) setup {
		return func(t *testing.T, c *eventstore.Client) { must(0, c.TruncateBefore(t.Context(), "lot-1", before)) }
	}
	dropSnapshots := func(t *testing.T, c *eventstore.Client) { must(c.Delete(t.Context(), snapshotStream, eventstore.Any)) }
	damageSnapshot := func(t *testing.T, c *eventstore.Client) {
		last := must(c.LastEvent(t.Context(), snapshotStream)).Event
		damaged := eventstore.EventData{Type: last.Type, Data: last.Data[:len(last.Data)/2]}
		must(c.AppendOne(t.Context(), snapshotStream, eventstore.Any, damaged))
		must(0, c.TruncateBefore(t.Context(), snapshotStream, last.Number+1))
	}

	for row, r := range map[string]struct {
		setups []setup
		want   int
		fails  bool
	}{
		"a snapshot":                          {want: 103},
		"no snapshot":                         {setups: []setup{dropSnapshots}, want: 13},
		"a damaged snapshot":                  {setups: []setup{damageSnapshot}, want: 13},
		"a snapshot that replaces events":     {setups: []setup{truncate(9)}, want: 103},
		"a snapshot whose last event is gone": {setups: []setup{truncate(10)}, fails: true},
		"deleted events without a snapshot":   {setups: []setup{dropSnapshots, truncate(5)}, fails: true},
		"deleted events, a damaged snapshot":  {setups: []setup{damageSnapshot, truncate(5)}, fails: true},
	} {
		for column, count := range counters {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				addBids(t, c, 10)
				require.Equal(t, 100, must(count(t.Context(), c, 0, countAs(10))))
				addBids(t, c, 3)
				for _, change := range r.setups {
					change(t, c)
				}

				got, err := count(t.Context(), c, 0, countAs(1))
				if r.fails {
					require.ErrorContains(t, err, "events were deleted")
					return
				}
				require.NoError(t, err)
				require.Equal(t, r.want, got)
			})
		}
	}
}

// repeaters starts a process. Its function stores a bid with an ID in lot-1, and returns the number of bids after it.
var repeaters = map[string]func(*eventstore.Client, func(int, typed.Event[bid]) int) func(context.Context, string) int{
	"View": func(c *eventstore.Client, evolve func(int, typed.Event[bid]) int) func(context.Context, string) int {
		view := eventsrc.NewView(eventsrc.NewStream(eventsrc.On(c), "lot", bidEvents), eventsrc.ViewConfig[bid, int]{Evolve: evolve})
		return func(ctx context.Context, id string) int {
			return must(view.Update(ctx, "1", oneBid, eventsrc.RequestID(id))).Value
		}
	},
	"FoldedStore": func(c *eventstore.Client, evolve func(int, typed.Event[bid]) int) func(context.Context, string) int {
		cfg := atomicstore.Config[bid]{Category: "lot", Events: bidEvents}
		store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[bid, int]{Config: cfg, Fold: evolve}))
		return func(ctx context.Context, id string) int {
			return must(store.StoreIfValid(ctx, "1", bid{}, func(context.Context, int) error { return nil }, atomicstore.RequestID(id))).State
		}
	},
}

func TestRepeatsInAnyOrderApplyFewEvents(t *testing.T) {
	const (
		requests = 1024
		root     = 32
	)

	for row, r := range map[string]struct {
		reorder       func([]int)
		mostPerRepeat int
	}{
		"in order":   {func([]int) {}, 2},
		"in reverse": {slices.Reverse[[]int], root},
		"at random": {func(order []int) {
			rand.New(rand.NewPCG(1, 2)).Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		}, root},
	} {
		for column, startProcess := range repeaters {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				var applied int
				place := startProcess(c, func(count int, _ typed.Event[bid]) int {
					applied++
					return count + 1
				})

				order := make([]int, requests)
				for i := range order {
					order[i] = i
					place(t.Context(), fmt.Sprint(i))
				}
				r.reorder(order)

				applied = 0
				for _, i := range order {
					require.Equal(t, i+1, place(t.Context(), fmt.Sprint(i)))
				}
				require.LessOrEqual(t, applied, r.mostPerRepeat*requests)
			})
		}
	}
}
