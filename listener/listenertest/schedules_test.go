package listenertest_test

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

func sum(_ context.Context, r rows, e event) error {
	r.add(e.Stream, e.Amount)
	return nil
}

// guardedSum applies only events that are later than the last one of their stream.
func guardedSum(ctx context.Context, r rows, e event) error {
	version, exists := r.get("version of " + e.Stream)
	if exists && version >= e.Number {
		return nil
	}
	r.set("version of "+e.Stream, e.Number)
	return sum(ctx, r, e)
}

// sumUnlessLast recognizes only the event that it has just applied.
func sumUnlessLast(ctx context.Context, r rows, e event) error {
	version, exists := r.get("version of " + e.Stream)
	if exists && version == e.Number {
		return nil
	}
	r.set("version of "+e.Stream, e.Number)
	return sum(ctx, r, e)
}

func copyPrice(_ context.Context, r rows, e event) error {
	switch e.Type {
	case "priced":
		r.set(e.Stream, e.Amount)
	case "placed":
		r.set(e.Stream, value(r, e.Other))
	case "canceled":
		r.remove(e.Stream)
	}
	return nil
}

// requireCustomer is like a table with a foreign key.
func requireCustomer(_ context.Context, r rows, e event) error {
	_, exists := r.get(e.Other)
	if e.Type == "placed" && !exists {
		return errors.New("no such customer")
	}
	r.set(e.Stream, e.Amount)
	return nil
}

// setUnique is like an upsert into a table with a unique column.
func setUnique(_ context.Context, r rows, e event) error {
	for _, other := range []string{"s-ann", "s-bob", "s-cy"} {
		if other != e.Stream && value(r, other) == e.Amount {
			return errors.New("the value is taken")
		}
	}
	r.set(e.Stream, e.Amount)
	return nil
}

func loadAndSaveTotal(_ context.Context, r rows, e event) error {
	r.set("total", value(r, "total")+e.Amount)
	return nil
}

// loadOnce reads all rows before it changes any.
func loadOnce(_ context.Context, r rows, batch []event) error {
	loaded := make(map[string]int64)
	for _, e := range batch {
		loaded[e.Stream] = value(r, e.Stream)
	}
	for _, e := range batch {
		r.set(e.Stream, loaded[e.Stream]+e.Amount)
	}
	return nil
}

// cachedSums keeps the sums in memory too.
type cachedSums struct{ loadsInOnInit, loadsOnMiss, updatesAtOnce bool }

func (c cachedSums) process(db *database, cfg *listener.Config) handler {
	cache := make(map[string]int64)
	if c.loadsInOnInit {
		cfg.OnInit = func(context.Context) error {
			cache = maps.Clone(db.rows)
			return nil
		}
	}
	return func(ctx context.Context, r rows, e event) error {
		n, isCached := cache[e.Stream]
		if !isCached && c.loadsOnMiss {
			n = value(r, e.Stream)
		}
		r.set(e.Stream, n+e.Amount)
		update := func() { cache[e.Stream] = n + e.Amount }
		if c.updatesAtOnce {
			update()
		} else {
			listener.AfterCommit(ctx, update)
		}
		return nil
	}
}

var (
	singly            = listener.Config{SaveEvery: 1}
	removeStreamsRows = func(r rows, stream string) { r.remove(stream) }
)

// mistake is a model that only one kind of schedule shows to be wrong.
type mistake struct {
	model
	kind string
	says []string
}

var mistakes = map[string]mistake{
	"stores the time in seconds": {
		model{handle: func(_ context.Context, r rows, e event) error {
			r.set(e.Stream, time.Now().Unix())
			return nil
		}},
		"later",
		[]string{"a second later", "0@s-ann (paid)", "want s-ann=946684800", "got  s-ann=946684801", "Take times"},
	},
	"loads a row once for a batch": {
		model{batch: loadOnce},
		"batches",
		[]string{"2 events share a batch", "from 1@s-ann (paid) to 2@s-ann (paid)", "want s-ann=13", "got  s-ann=9", "and 1 equal row"},
	},
	"reads outside its transaction": {
		model{process: func(db *database, _ *listener.Config) handler {
			return func(_ context.Context, r rows, e event) error {
				r.set(e.Stream, value(db, e.Stream)+e.Amount)
				return nil
			}
		}},
		"batches",
		[]string{"got  s-ann=9", "only through it"},
	},
	"fails for a batch": {
		model{batch: func(ctx context.Context, r rows, batch []event) error {
			if len(batch) > 1 {
				return errors.New("cannot affect a row a second time")
			}
			return sum(ctx, r, batch[0])
		}},
		"batches",
		[]string{"the handler fails for the 2 events from 0@s-ann (paid) to 0@s-bob (paid): cannot affect"},
	},
	"keeps its state only in memory": {
		model{cfg: singly, noLeases: true, process: cachedSums{}.process},
		"restarts",
		[]string{"the process restarts", "1@s-ann (paid)", "want s-ann=5", "got  s-ann=4", "load it in Config.OnInit"},
	},
	"changes its cache before the commit": {
		model{cfg: singly, process: cachedSums{loadsInOnInit: true, updatesAtOnce: true}.process},
		"rollbacks",
		[]string{"rolled back once", "0@s-ann (paid)", "got  s-ann=2", "listener.AfterCommit"},
	},
	"writes outside its transaction": {
		model{process: func(db *database, _ *listener.Config) handler {
			return func(ctx context.Context, _ rows, e event) error { return sum(ctx, db, e) }
		}},
		"rollbacks",
		[]string{"got  s-ann=2", "Write only through the transaction"},
	},
	"keeps its cache after a takeover": {
		model{cfg: singly, process: cachedSums{loadsOnMiss: true}.process},
		"takeovers",
		[]string{"two instances take turns", "2@s-ann (paid)", "got  s-ann=9", "reload it in Config.OnInit"},
	},
	"reloads its cache only in OnInit, with partitions": {
		model{cfg: listener.Config{SaveEvery: 1, Partitions: 1}, process: cachedSums{loadsInOnInit: true}.process},
		"takeovers",
		[]string{"got  s-ann=4", "not called when a partition moves"},
	},
	"adds without a transaction": {
		model{withoutTx: true, handle: sum},
		"repeats",
		[]string{"a crash repeats 1 event,", "0@s-ann (paid)", "got  s-ann=2", "listener.NewTx"},
	},
	"recognizes only its last event": {
		model{withoutTx: true, handle: sumUnlessLast},
		"repeats",
		[]string{"a crash repeats 2 events", "got  s-ann=25"},
	},
	"skips a batch that begins with a known event": {
		model{withoutTx: true, batch: func(ctx context.Context, r rows, batch []event) error {
			version, exists := r.get("version of " + batch[0].Stream)
			for _, e := range batch {
				if !exists || version < batch[0].Number {
					_ = guardedSum(ctx, r, e)
				}
			}
			return nil
		}},
		"repeats",
		[]string{"a batch begins with an event that a crash repeats", "want s-bob=2"},
	},
	"repeats a unique value that another stream has taken": {
		model{withoutTx: true, handle: setUnique, sample: "s-ann set 1; s-bob set 2; s-cy set 9; s-bob set 3; s-cy set 8; s-ann set 2; s-cy set 7"},
		"repeats",
		[]string{"a crash repeats 6 events", "the handler fails for the event 0@s-bob (set): the value is taken"},
	},
	"adds to a database without a store": {
		model{withoutTx: true, noStore: true, handle: sum},
		"repeats",
		[]string{"no Config.Store", "got  s-ann=26"},
	},
	"reads the row of a key that is held": {
		model{sample: orders, cfg: holds, handle: copyPrice},
		"late keys",
		[]string{"the event 0@s-first (placed) has overtaken 0@s-ann (priced)", "want s-first=1", "got  s-first=0", "same Config.Key"},
	},
	"reads the row of a key that is much later": {
		model{sample: "s-ann priced 1; s-bob priced 2; s-first placed 0 s-ann", cfg: listener.Config{Parallel: 2}, withoutTx: true, handle: copyPrice},
		"late keys",
		[]string{"all other keys overtake the event 0@s-ann (priced)", "got  s-first=0"},
	},
	"reads another row for one that is deleted later": {
		model{sample: "s-ann priced 1; s-first placed 0 s-ann; s-first canceled", cfg: holds, handle: copyPrice},
		"late keys",
		[]string{"got  s-first=0"},
	},
	"skips an event until another key has caught up": {
		model{sample: orders, cfg: listener.Config{Partitions: 2, OnFailure: listener.RetryThenSkip(3)}, handle: requireCustomer},
		"late keys",
		[]string{"the handler fails for the event 0@s-first (placed)", "no such customer", "needs RetryThenHold or RetryForever"},
	},
	"loads and saves a row that partitions share": {
		model{cfg: partitioned, handle: loadAndSaveTotal},
		"overlaps",
		[]string{"during the transaction of the event", "want total=127", "SET n = n + 1"},
	},
	"repairs a stream without its share of a total": {
		model{unwrite: removeStreamsRows, handle: func(ctx context.Context, r rows, e event) error {
			r.add("total", e.Amount)
			return sum(ctx, r, e)
		}},
		"repairs",
		[]string{`the repair of "s-ann" up to the event 2@s-ann (paid)`, "want total=127", "got  total=140", "Rows.Delete"},
	},
}

func TestEachScheduleFindsAMistakeThatTheOthersMiss(t *testing.T) {
	t.Parallel()
	for name, m := range mistakes {
		t.Run(name, func(t *testing.T) {
			m.inBubble(t, func(t *testing.T, f fixture) {
				require.NoError(t, listenertest.CheckWithout(t.Context(), f.Model, m.kind))
				err := listenertest.Check(t.Context(), f.Model)
				for _, text := range m.says {
					require.ErrorContains(t, err, text)
				}
				require.NotErrorIs(t, err, eventstore.ErrArgument)
			})
		})
	}
}

func TestRightHandlersPass(t *testing.T) {
	t.Parallel()
	oneKey := func(eventstore.ResolvedEvent) string { return "all" }
	withoutOrders := func(e eventstore.ResolvedEvent) bool { return e.Event.Type != "placed" }
	for name, m := range map[string]model{
		"adds in a transaction":                 {cfg: partitioned, handle: sum, unwrite: removeStreamsRows},
		"has a single event":                    {cfg: partitioned, handle: sum, unwrite: removeStreamsRows, sample: "s-ann paid 1"},
		"follows one stream":                    {cfg: listener.Config{Stream: "s-ann", OnFailure: holds.OnFailure}, handle: loadAndSaveTotal},
		"starts at the end in production":       {cfg: listener.Config{From: eventstore.End}, handle: sum},
		"guards each write":                     {cfg: listener.Config{Parallel: 4}, withoutTx: true, handle: guardedSum},
		"guards each write without a store":     {withoutTx: true, noStore: true, handle: guardedSum},
		"saves after each event":                {cfg: singly, withoutTx: true, handle: sumUnlessLast},
		"gets one event at a time":              {cfg: singly, batch: loadOnce},
		"reloads its cache in OnInit":           {cfg: singly, process: cachedSums{loadsInOnInit: true}.process},
		"fills its cache without leases":        {cfg: singly, noLeases: true, process: cachedSums{loadsOnMiss: true}.process},
		"reads another row in strict order":     {sample: orders, handle: copyPrice},
		"reads another row in one partition":    {sample: orders, cfg: listener.Config{Partitions: 1}, handle: copyPrice},
		"reads another row of the same Key":     {sample: orders, cfg: listener.Config{Partitions: 4, Key: oneKey}, handle: copyPrice},
		"picks no event that reads another row": {sample: orders, cfg: listener.Config{Partitions: 4, Pick: withoutOrders}, handle: copyPrice},
		"saves a shared row without partitions": {cfg: holds, handle: loadAndSaveTotal},
		"is held until the customer exists":     {sample: orders, cfg: holds, handle: requireCustomer},
		"retries until the customer exists":     {sample: orders, cfg: partitioned, handle: requireCustomer},
		"is held until a later event":           {sample: "s-first placed 1 s-ann; s-first paid 2; s-ann priced 4", cfg: holds, handle: requireCustomer},
		"adds to a shared row in one statement": {cfg: partitioned, handle: func(_ context.Context, r rows, e event) error {
			r.add("total", e.Amount)
			return nil
		}},
		"is in memory without a store": {withoutTx: true, noStore: true, process: func(db *database, _ *listener.Config) handler {
			clear(db.rows)
			return sum
		}},
		"is emptied by OnInit, which also moves the checkpoint": {process: func(db *database, cfg *listener.Config) handler {
			cfg.OnInit = func(ctx context.Context) error {
				return errors.Join(db.empty(ctx), db.Save(ctx, cfg.Name, eventstore.Start))
			}
			return sum
		}},
	} {
		t.Run(name, func(t *testing.T) { require.NoError(t, m.check(t)) })
	}
}

// Both keys can be in the same partition, where the first event would wait forever.
func TestAPartitionMustNotWaitForALaterEvent(t *testing.T) {
	m := model{sample: "s-first placed 1 s-ann; s-ann priced 4", handle: requireCustomer}
	require.ErrorContains(t, m.with(partitioned).check(t), "in a plain run, the handler fails for the event 0@s-first (placed)")
}

// snapshots is a store that saves a model in memory together with its checkpoint.
type snapshots struct {
	*database
	memory *database
}

func (s snapshots) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	s.rows = maps.Clone(s.memory.rows)
	return s.database.Save(ctx, name, at)
}

func TestAModelThatIsSavedWithItsCheckpointPasses(t *testing.T) {
	m := model{withoutTx: true, cfg: holds, process: func(db *database, cfg *listener.Config) handler {
		memory := newDatabase()
		cfg.Store = snapshots{db, memory}
		cfg.OnInit = func(context.Context) error {
			memory.rows = maps.Clone(db.rows)
			return nil
		}
		return func(ctx context.Context, _ rows, e event) error { return sum(ctx, memory, e) }
	}}
	require.NoError(t, m.check(t))
}
