package sqltest

import (
	"context"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
)

// holdOddEvents makes event 1 fail, with the odd events as its key, and returns the settings of the listener.
func (f *fixture) holdOddEvents(eventType string) listener.Config {
	cfg := strict()
	cfg.OnFailure = listener.RetryThenHold(1)
	cfg.Key = func(e eventstore.ResolvedEvent) string { return strconv.FormatInt(e.Event.Number%2, 10) }
	f.append(goodEvent, eventType, goodEvent, goodEvent, goodEvent, goodEvent)
	broken := func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
		if err := apply(ctx, tx, e); err != nil {
			return err
		}
		return misbehave(ctx, tx, e)
	}
	for range 2 { // the second instance retries in vain
		l := f.follow(f.open(""), cfg, broken)
		f.await("three held events", func() bool {
			s := l.Status()
			return s.Failures > 0 && s.Held != nil && s.Held.Events == 3
		})
		f.stopLast()
	}
	require.Equal(f.t, []int64{0, 2, 4}, f.effects())
	return cfg
}

func (f *fixture) awaitRepair() {
	f.await("the held events", func() bool { return f.stored() == eventstore.After(5) })
	require.Equal(f.t, []int64{0, 2, 4, 1, 3, 5}, f.effects())
}

func TestAFixAppliesTheHeldEventsOnce(t *testing.T) {
	t.Parallel()
	for _, eventType := range badInPostgres {
		kinds := onPostgres
		if slices.Contains(badEverywhere, eventType) {
			kinds = everywhere
		}
		each(t, eventType, kinds, func(_ *testing.T, f *fixture) {
			cfg := f.holdOddEvents(eventType)
			f.follow(f.open(""), cfg, apply)
			f.awaitRepair()
		})
	}
}

// The checkpoint does not move when held events are handled, so only its note shows that the replica lacks them.
func TestAFailoverThatLosesARepairRepeatsIt(t *testing.T) {
	t.Parallel()
	primary := pg.Run(t)
	f := fixtureOn(t, viaQueue, primary)
	cfg := f.holdOddEvents(breaksCheck)
	replica := replicaOf(t, primary)
	require.NoError(t, replica.Promote())
	l := f.follow(f.open(""), cfg, apply)
	f.awaitRepair()
	f.failOver(replica, (*link).cut)
	f.awaitRepair()
	f.await("the second repair", func() bool { return l.Status().Handled >= 6 })
}
