package swarm

import (
	"maps"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/storetest"
)

// These tests check the swarm itself. They have no faults, so they are in the fast lane.

func TestEachFieldOfConfigIsDrawnOrExcused(t *testing.T) {
	var unset []string
	for _, field := range reflect.VisibleFields(reflect.TypeFor[listener.Config]()) {
		if field.IsExported() && excusedFields[field.Name] == "" {
			unset = append(unset, field.Name)
		}
	}
	for seed := uint64(1); seed <= 200 && len(unset) > 0; seed++ {
		synctest.Test(t, func(t *testing.T) {
			p := newWorld(t, drawPlan(seed, nil, []string{"cluster", "latency"})).newProcess("job", 0)
			defer p.kill()
			unset = slices.DeleteFunc(unset, func(name string) bool { return !reflect.ValueOf(p.cfg).FieldByName(name).IsZero() })
		})
	}
	require.Empty(t, unset, "add a row for these fields of listener.Config to choices, or a reason to excusedFields")
}

// Pairs that 5,000 seeds never draw count as not allowed.
func TestTheFullLaneDrawsEachRowAndNearlyAllPairs(t *testing.T) {
	names := slices.Concat(slices.Collect(maps.Keys(optionNamed)), slices.Collect(maps.Keys(actionNamed)))
	pairs := map[[2]int]bool{}
	drawUpTo := func(seeds uint64) int {
		for seed := range seeds {
			p := drawPlan(seed+1, nil, nil)
			var drawn []int
			for i, name := range names {
				if !p.has(name) {
					continue
				}
				drawn = append(drawn, i)
				for _, other := range drawn {
					pairs[[2]int{i, other}] = true
				}
			}
		}
		return len(pairs)
	}
	inFullLane := drawUpTo(1000)
	for i, name := range names {
		require.True(t, pairs[[2]int{i, i}], "%s is never drawn; its condition sees only the options above it", name)
	}
	allowed := drawUpTo(5000)
	t.Logf("%d of %d pairs", inFullLane-len(names), allowed-len(names))
	require.Greater(t, float64(inFullLane)/float64(allowed), 0.98)
}

func TestAPrintedPlanCanBeReadAndShrunk(t *testing.T) {
	drawn := drawPlan(7, []string{"Fanout", "stopFanout", "Key"}, nil)
	read, err := parsePlan(drawn.String())
	require.NoError(t, err)
	require.Equal(t, drawn, read)

	smallest := shrink(read, withAny("stopFanout").and(withAny("Key")))
	require.Equal(t, []string{"Key", "Fanout"}, smallest.options)
	require.Len(t, smallest.steps, 1)
}

func TestTheOracleFindsWrongRows(t *testing.T) {
	for _, tt := range []struct {
		options []string
		applied []int
		want    string
	}{
		{[]string{"tx"}, []int{0, 1, 2, 3}, ""},
		{nil, []int{0, 1, 2, 1, 2, 3}, ""},
		{[]string{"tx"}, []int{0, 1, 1}, "twice"},
		{nil, []int{0, 2}, "gap"},
		{nil, []int{0, 1, 2}, "lost"},
		{nil, []int{0, 1, 2, 3, 2}, "overwritten"},
		{[]string{"Pick"}, []int{0, 1, 2, 3}, "unwanted"},
	} {
		o := &oracle{plan: plan{options: tt.options}, trace: new(trace), lastOfKey: map[string]*event{}}
		for number := range int64(4) {
			o.expect("order-1", number, "paid", 0)
		}
		for _, i := range tt.applied {
			o.commit(&tx{added: o.events[i : i+1]})
		}
		err := o.checkComplete()
		if err != nil {
			o.trace.fail("%v", err)
		}
		require.Equal(t, tt.want, o.trace.rule(), tt.applied)
	}
}

func TestTheDatabaseIsAValidStore(t *testing.T) {
	w := &world{trace: new(trace), db: newDatabase(new(oracle))}
	storetest.Run(t, func(*testing.T) listener.Store { return leaser{store{p: &process{world: w}}} })
}
