//go:build linux

package mongodb

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// BenchmarkCatchUp compares the listener of the manual with hand-written loops. Each iteration is a round. bench/README.md has the method.
func BenchmarkCatchUp(b *testing.B) {
	const accounts, eventsEach = 1000, 10
	f := newFixture(b, runReplicaSet(b, 1)) // replication on the same cores would hide the cost of the listener
	for i := range accounts * eventsEach {
		f.deposit(fmt.Sprint(i%accounts), int64(i+1))
	}
	contenders := []struct {
		name  string
		run   func()
		rates []float64
	}{
		{name: "listener", run: f.catchUp},
		{name: "hand100", run: func() { f.catchUpByHand(100) }},
		{name: "hand1000", run: func() { f.catchUpByHand(1000) }},
	}
	for round := 0; b.Loop(); round++ {
		for i := range contenders {
			c := &contenders[(i+round)%len(contenders)] // another one begins in each round
			require.NoError(b, f.accounts.Drop(b.Context()))
			require.NoError(b, f.accounts.Database().CreateCollection(b.Context(), f.accounts.Name()))
			require.NoError(b, f.cfg.Store.Save(b.Context(), f.cfg.Name, eventstore.Start))
			began := time.Now()
			c.run()
			c.rates = append(c.rates, accounts*eventsEach/time.Since(began).Seconds())
			require.NoError(b, f.check(), c.name)
		}
	}
	b.ReportMetric(0, "ns/op") // the time of a whole round says nothing
	for _, c := range contenders {
		b.ReportMetric(median(c.rates), c.name+"-events/s")
	}
	for _, base := range contenders[1:] {
		ratios := slices.Clone(contenders[0].rates)
		for round := range ratios {
			ratios[round] /= base.rates[round]
		}
		b.ReportMetric(median(ratios), "listener/"+base.name)
		b.Logf("listener/%s ranges from %.2f to %.2f", base.name, slices.Min(ratios), slices.Max(ratios))
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// catchUpByHand sends the listener's writes for size events at a time. It has no lease, and saves its checkpoint only at the end.
func (f *fixture) catchUpByHand(size int) {
	ctx := f.tb.Context()
	var batch []eventstore.ResolvedEvent
	var last eventstore.Checkpoint
	flush := func() {
		writes, err := writesFor(batch)
		require.NoError(f.tb, err)
		_, err = f.accounts.BulkWrite(ctx, writes)
		require.NoError(f.tb, err)
		last = batch[len(batch)-1].Checkpoint()
		batch = batch[:0]
	}
	for e, err := range f.client.ReadAll(ctx, eventstore.Start, f.cfg.Where) {
		if err != nil {
			f.tb.Fatal(err)
		}
		batch = append(batch, e)
		if len(batch) == size {
			flush()
		}
	}
	if len(batch) > 0 {
		flush()
	}
	require.NoError(f.tb, f.cfg.Store.Save(ctx, f.cfg.Name, last))
}
