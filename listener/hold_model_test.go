package listener_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// poisonRun writes events, some of which only a later release can handle, while instances start, stop, freeze and die, and the
// database loses commits or is reset. Each row lists the events of its key, so it shows a loss, a repetition and a wrong order.
type poisonRun struct {
	t     *testing.T
	srv   *eventstoretest.Server
	db    *leasedTxStore
	kind  string
	cfg   listener.Config
	alive []*crashableProcess

	luck     *luck
	mostHeld int
}

func (r *poisonRun) start(release int) {
	p := newCrashableProcess(r.srv.Client(r.t), r.luck)
	var store listener.TxStore[*txData] = crashableLeaser{crashableStore{r.db, p}}
	inTx := func(_ context.Context, tx *txData, e eventstore.ResolvedEvent) error {
		return listEvent(tx, &e, release, false)
	}
	var err error
	switch r.kind {
	case "tx without leases":
		p.Listener, err = listener.NewTx(p.client, r.cfg, crashableStore{r.db, p}, inTx)
	case "NewTx", "NewTxBatch":
		p.Listener, err = txKinds[r.kind](p.client, r.cfg, store, inTx)
	default:
		cfg := r.cfg
		cfg.Store = store
		p.Listener, err = kinds[r.kind](p.client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			return r.db.InTx(ctx, "rows", func(tx *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
				return at, listEvent(tx, &e, release, true)
			})
		})
	}
	require.NoError(r.t, err)
	r.alive = append(r.alive, p)
	go func() {
		defer close(p.ended)
		_ = p.Run(r.t.Context()) // the rows show what matters
	}()
}

func (r *poisonRun) stopOldest() {
	p := r.alive[0]
	r.alive = r.alive[1:]
	_ = p.client.Close()
	<-p.ended
}

// play returns the rows at the end, and those of a run without faults.
func (r *poisonRun) play(seed uint64) (got, want map[string]string) {
	t, random, client := r.t, rand.New(rand.NewPCG(seed, 1)), r.srv.Client(r.t)
	_, isAtLeastOnce := kinds[r.kind]
	want = map[string]string{}
	var backup txData
	r.db.locked(t, func() { backup = r.db.data })
	for step := range 80 {
		for range random.IntN(5) {
			key, needed := fmt.Sprint("k", random.IntN(8)), 0
			if random.IntN(8) == 0 {
				needed = 1 + random.IntN(lastRelease)
			}
			index := strings.Count(want[key], " ")
			want[key] += fmt.Sprint(" ", index)
			stream := "order-" + key
			if r.cfg.Stream == "order-all" {
				stream = r.cfg.Stream
			}
			writeTypes(t, client, stream, fmt.Sprint(key, " ", index, " ", needed))
		}
		fault := random.IntN(20)
		switch {
		case len(r.alive) == 0, fault < 5:
			r.start(step*lastRelease/80 + random.IntN(2)) // releases overlap, and are rolled back
			if len(r.alive) > 2 {
				r.stopOldest()
			}
		case fault == 5:
			r.alive[random.IntN(len(r.alive))].Stop()
		case fault == 6:
			r.srv.Cut()
			require.NoError(t, client.Close())
			client = r.srv.Client(t)
		case fault < 9:
			r.db.locked(t, func() { backup = r.db.data })
		case isAtLeastOnce: // a restore needs the help of the store, and a reset needs transactions
		case fault < 11:
			r.db.locked(t, func() { r.db.data = backup })
		case fault == 11 && step < 40:
			_ = listener.Reset(t.Context(), r.alive[0].Listener, func(_ context.Context, tx *txData) error { // it may be dead
				clear(tx.values)
				return nil
			})
		}
		time.Sleep(time.Duration(random.IntN(20_000)) * time.Millisecond)
		r.mostHeld = max(r.mostHeld, len(failures(t, client, listener.SkippedStream("l"))))
	}
	r.luck.isCalm.Store(true)
	r.start(lastRelease) // the earlier releases keep running
	for range 20 {
		time.Sleep(time.Minute)
		if maps.Equal(want, r.rows()) {
			break
		}
	}
	_, err := r.alive[len(r.alive)-1].ReplayFailed(t.Context())
	require.NoError(t, err)
	for len(r.alive) > 0 {
		r.stopOldest()
	}
	return r.rows(), want
}

func (r *poisonRun) rows() (rows map[string]string) {
	r.db.locked(r.t, func() { rows = maps.Clone(r.db.data.values) })
	return rows
}

func playPoison(t *testing.T, seed uint64, policy listener.Policy) (got, want map[string]string, mostHeld int) {
	t.Helper()
	sources := []listener.Config{
		{Stream: "order-all", Key: func(e eventstore.ResolvedEvent) string { return e.Event.Type[:2] }},
		{Stream: "$ce-order"},
		{Stream: eventstore.AllStreams, Where: eventstore.Category("order")},
	}
	names := []string{"NewTx", "NewTxBatch", "tx without leases", "parallel", "plain", "batch", "NewTx"}
	synctest.Test(t, func(t *testing.T) {
		r := poisonRun{
			t: t, srv: eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()), db: newLeasedTxStore(),
			kind: names[seed%uint64(len(names))], cfg: sources[seed%uint64(len(sources))], luck: newLuck(seed, 1),
		}
		r.cfg.Name, r.cfg.OnFailure = "l", policy
		got, want = r.play(seed)
		mostHeld = r.mostHeld
	})
	return got, want, mostHeld
}

// Held keys end as in a run without faults, through kills, freezes, restores and resets.
func TestHeldKeysEndAsInACleanRun(t *testing.T) {
	t.Parallel()
	for seed := range faultnet.Seeds(t, testenv.ByLane(3, 63)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			got, want, mostHeld := playPoison(t, seed, listener.RetryThenHold(2))
			require.Equal(t, want, got)
			require.Positive(t, mostHeld)
		})
	}
}

func TestSkippedEventsDoNotEndAsInACleanRun(t *testing.T) {
	testenv.FullLaneOnly(t)
	got, want, _ := playPoison(t, 0, listener.RetryThenSkip(2))
	require.NotEqual(t, want, got)
}
