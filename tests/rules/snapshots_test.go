package rules

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/app/build"
	"github.com/goeventstore/eventstore/typed"
)

// counter starts a process with snapshots, and returns its result for lot-1.
type counter func(ctx context.Context, c *eventstore.Client, version int, evolve func(int, typed.Event[bid]) int) (int, error)

var counters = map[string]counter{
	"View": func(ctx context.Context, c *eventstore.Client, version int, evolve func(int, typed.Event[bid]) int) (int, error) {
		state, err := countingView(eventsrc.On(c), eventsrc.SnapshotsOn(c), version, evolve).Get(ctx, "1")
		return state.Value, err
	},
	"FoldedStore": func(ctx context.Context, c *eventstore.Client, version int, evolve func(int, typed.Event[bid]) int) (int, error) {
		store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[bid, int]{
			Config: atomicstore.Config[bid]{Category: "lot", Events: bidEvents},
			Fold:   evolve, Snapshots: strings.TrimSuffix(snapshotStream, "-1"), SnapshotEvery: 1, Version: version,
		}))
		var count int
		_, err := store.StoreIfValid(ctx, "1", bid{}, func(_ context.Context, state int) error {
			count = state
			return errRefused // a refusal stores a snapshot too, but no event
		})
		if err == errRefused { //nolint:errorlint // wrapped, it comes with another failure
			err = nil
		}
		return count, err
	},
}

const snapshotStream = "lot_int_snapshot-1"

func countingView(events eventsrc.Storage, snapshots eventsrc.SnapshotStorage, version int, evolve func(int, typed.Event[bid]) int) *eventsrc.View[bid, int] {
	cfg := eventsrc.ViewConfig[bid, int]{Evolve: evolve, Snapshots: snapshots, SnapshotEvery: 1, Version: version}
	return eventsrc.NewView(eventsrc.NewStream(events, "lot", bidEvents), cfg)
}

func countAs(each int) func(int, typed.Event[bid]) int {
	return func(count int, _ typed.Event[bid]) int { return count + each }
}

func addBids(t *testing.T, c *eventstore.Client, n int) {
	must(c.Append(t.Context(), "lot-1", eventstore.Any, bidEvents.Encode(make([]bid, n)...)))
}

// deploy makes the snapshots of lot-1 those of another executable, whose ID happens to look like a number.
func deploy(t *testing.T, c *eventstore.Client) {
	last := must(c.LastEvent(t.Context(), snapshotStream)).Event
	data := strings.ReplaceAll(string(last.Data), build.ID(), "1234567890123456")
	must(c.AppendOne(t.Context(), snapshotStream, eventstore.Any, eventstore.EventData{Type: last.Type, JSON: true, Data: []byte(data)}))
	require.NoError(t, c.TruncateBefore(t.Context(), snapshotStream, last.Number+1))
}

// The first release counts each of 10 events as 10, and the second as 1.
func TestWhoseSnapshotIsUsed(t *testing.T) {
	for row, r := range map[string]struct {
		versions                [2]int
		isDeployed, isTruncated bool
		want                    int
	}{
		"a restart":                         {want: 100},
		"a deployment":                      {isDeployed: true, want: 10},
		"a deployment after a truncation":   {isDeployed: true, isTruncated: true, want: 100},
		"a deployment with a Version":       {versions: [2]int{1, 1}, isDeployed: true, want: 100},
		"a deployment with another Version": {versions: [2]int{1, 2}, isDeployed: true, want: 10},
	} {
		for column, count := range counters {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				addBids(t, c, 10)
				require.Equal(t, 100, must(count(t.Context(), c, r.versions[0], countAs(10))))
				if r.isDeployed {
					deploy(t, c)
				}
				if r.isTruncated {
					require.NoError(t, c.TruncateBefore(t.Context(), "lot-1", 5))
				}
				require.Equal(t, r.want, must(count(t.Context(), c, r.versions[1], countAs(1))))
			})
		}
	}
}

// The events are deleted, so the snapshot is their only record. It still counts only for its own Version.
func TestTheSnapshotOfAnotherVersionReplacesNoEvents(t *testing.T) {
	const long = 1_234_567_890
	for _, versions := range [][2]int{{1, 2}, {2, 1}, {0, 1}, {1, 0}, {-1, 0}, {long, long + 1}} {
		for column, count := range counters {
			cell(t, fmt.Sprintf("from %d to %d", versions[0], versions[1]), column, func(t *testing.T, c *eventstore.Client) {
				addBids(t, c, 10)
				require.Equal(t, 100, must(count(t.Context(), c, versions[0], countAs(10))))
				deploy(t, c)
				require.NoError(t, c.TruncateBefore(t.Context(), "lot-1", 5))

				_, err := count(t.Context(), c, versions[1], countAs(1))
				require.ErrorIs(t, err, eventsrc.ErrTruncated)
				require.Equal(t, 100, must(count(t.Context(), c, versions[0], countAs(10))), "after a rollback")
			})
		}
	}
}

func TestALoadThatMissesItsDeadlineGoesOnInTheNextProcess(t *testing.T) {
	slowly := func(count int, _ typed.Event[bid]) int {
		time.Sleep(time.Millisecond)
		return count + 1
	}
	for column, count := range counters {
		cell(t, "deadline", column, func(t *testing.T, c *eventstore.Client) {
			addBids(t, c, 20_000)
			for attempt := 1; ; attempt++ {
				got, err := count(within(t, 12*time.Second), c, 0, slowly)
				if err == nil {
					require.Greater(t, attempt, 1)
					require.Equal(t, 20_000, got)
					return
				}
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Less(t, attempt, 4)

				if column == "View" {
					stored := must(countingView(eventsrc.On(c), eventsrc.SnapshotsOn(c), 0, slowly).Get(t.Context(), "1", eventsrc.Stored()))
					require.False(t, stored.Exists(), "Stored passes half a load")
				}
			}
		})
	}
}

func TestAViewLeavesTheSnapshotsOfAnotherStorageAlone(t *testing.T) {
	for row, newID := range map[string]func(int) uuid.UUID{
		"random IDs":  func(int) uuid.UUID { return uuid.New() },
		"derived IDs": func(i int) uuid.UUID { return uuid.MustParse(fmt.Sprintf("00000000-0000-5000-8000-%012d", i+1)) },
	} {
		cell(t, row, "View", func(t *testing.T, _ *eventstore.Client) {
			snapshots := eventsrc.MemorySnapshots()
			tenant := func(cents, n int) func() *eventsrc.View[bid, int] {
				time.Sleep(time.Second)
				storage, events := eventsrc.Memory(), bidEvents.Encode(slices.Repeat([]bid{{[]int{cents}}}, n)...)
				for i := range events {
					events[i].ID = newID(i)
				}
				must(storage.Append(t.Context(), "lot-1", eventstore.NoStream, events))
				return func() *eventsrc.View[bid, int] {
					return countingView(storage, snapshots, 0, func(sum int, e typed.Event[bid]) int { return sum + e.Value.Cents[0] })
				}
			}
			first, second, shorter := tenant(1, 3), tenant(10, 3), tenant(100, 2)

			require.Equal(t, 3, must(first().Get(t.Context(), "1")).Value)
			require.False(t, must(second().Get(t.Context(), "1", eventsrc.Stored())).Exists())
			require.Equal(t, 30, must(second().Get(t.Context(), "1")).Value)

			must(first().Epoch(t.Context(), "1"))
			_, err := shorter().Epoch(t.Context(), "1")
			require.ErrorContains(t, err, "has epochs of other events")
			for range 12 { // these push out all snapshots
				must(shorter().Refresh(t.Context(), "1"))
			}
			require.Equal(t, 3, must(first().Get(t.Context(), "1")).Value)
		})
	}
}

func TestTheStoredFormOfASnapshotsBuild(t *testing.T) {
	for column, label := range map[string]string{
		"View":        `"version":"0\.[0-9a-f]{8}\.[0-9a-f]{8}\.[0-9a-f]{16}\+` + build.ID() + `"`,
		"FoldedStore": `"version":\{"state":"[0-9a-f]{8}","events":"[0-9a-f]{16}","build":"` + build.ID() + `"\}`,
	} {
		cell(t, "label", column, func(t *testing.T, c *eventstore.Client) {
			addBids(t, c, 1)
			must(counters[column](t.Context(), c, 0, countAs(1)))
			require.Regexp(t, label, string(must(c.LastEvent(t.Context(), snapshotStream)).Event.Data))
		})
	}
}
