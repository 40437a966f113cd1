package listenertest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

// The tests of this package have a database in memory. Those with PostgreSQL and SQLite are in listener/pgxstore and
// tests/external/sqltest.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rows is what a handler reads and writes.
type rows interface {
	get(key string) (value int64, exists bool)
	set(key string, value int64)
	add(key string, amount int64) // in one statement
	remove(key string)
}

func value(r rows, key string) int64 {
	n, _ := r.get(key)
	return n
}

// database is a table of numbers, and a listener.TxStore with leases. Like PostgreSQL, it shows a transaction what others have
// committed, and lets a write wait for the transaction that has written the same row.
type database struct {
	listener.Store

	mu    sync.Mutex
	rows  map[string]int64
	locks map[string]chan struct{} // each has a value while a transaction holds it
}

func newDatabase() *database {
	return &database{Store: listener.MemoryStore(), rows: make(map[string]int64), locks: make(map[string]chan struct{})}
}

func (d *database) get(key string) (int64, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, exists := d.rows[key]
	return n, exists
}

func (d *database) set(key string, n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rows[key] = n
}

func (d *database) add(key string, amount int64) { d.set(key, value(d, key)+amount) }

func (d *database) remove(key string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.rows, key)
}

func (d *database) empty(context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.rows)
	return nil
}

func (d *database) dump(context.Context) (all []string, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, n := range d.rows {
		all = append(all, fmt.Sprint(key, "=", n))
	}
	return all, nil
}

func (d *database) lockOf(key string) chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.locks[key] == nil {
		d.locks[key] = make(chan struct{}, 1)
	}
	return d.locks[key]
}

func (*database) Acquire(context.Context, string, string, time.Duration) (listener.Lease, error) {
	panic("Check needs no lease")
}

func (d *database) InTx(ctx context.Context, name string, do func(rows, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	tx := &transaction{db: d, written: make(map[string]*int64), locked: make(map[string]bool)}
	defer tx.unlock()
	tx.lock("checkpoint " + name)
	at, _ := d.Load(ctx, name)
	at, err := do(tx, at)
	if err != nil {
		return err
	}
	for key, n := range tx.written {
		if n == nil {
			d.remove(key)
		} else {
			d.set(key, *n)
		}
	}
	return d.Save(ctx, name, at)
}

type transaction struct {
	db      *database
	written map[string]*int64 // nil for a row that is removed
	locked  map[string]bool
}

func (tx *transaction) lock(key string) {
	if !tx.locked[key] {
		tx.db.lockOf(key) <- struct{}{}
		tx.locked[key] = true
	}
}

func (tx *transaction) unlock() {
	for key := range tx.locked {
		<-tx.db.lockOf(key)
	}
}

func (tx *transaction) get(key string) (int64, bool) {
	n, isWritten := tx.written[key]
	switch {
	case !isWritten:
		return tx.db.get(key)
	case n == nil:
		return 0, false
	}
	return *n, true
}

func (tx *transaction) set(key string, n int64) {
	tx.lock(key)
	tx.written[key] = &n
}

func (tx *transaction) add(key string, amount int64) {
	tx.lock(key)
	tx.set(key, value(tx, key)+amount)
}

func (tx *transaction) remove(key string) {
	tx.lock(key)
	tx.written[key] = nil
}

// event is a line of a sample, such as "s-order placed 1 s-ann".
type event struct {
	Stream, Type   string
	Amount, Number int64
	Other          string
}

func decode(e eventstore.ResolvedEvent) (decoded event) {
	_ = e.Event.Decode(&decoded)
	decoded.Number = e.Event.Number
	return decoded
}

const (
	payments = "s-ann paid 1; s-bob paid 2; s-ann paid 4; s-ann paid 8; s-cy paid 16; s-bob paid 32; s-bob paid 64"
	orders   = "s-ann priced 1; s-first placed 0 s-ann; s-ann priced 2; s-second placed 0 s-ann"
)

type (
	handler      = func(context.Context, rows, event) error
	batchHandler = func(context.Context, rows, []event) error
)

// model describes a read model.
type model struct {
	sample    string // separated by semicolons; the default is payments
	cfg       listener.Config
	withoutTx bool
	noStore   bool // with withoutTx
	noLeases  bool

	// A model has one of these. process is called for each listener, and may change its Config.
	handle  handler
	batch   batchHandler
	process func(db *database, cfg *listener.Config) handler

	unwrite func(r rows, stream string) // Rows.Delete, if the model uses Repair
}

var (
	holds       = listener.Config{OnFailure: listener.RetryThenHold(3)}
	partitioned = listener.Config{Partitions: 4}
)

func (m model) with(cfg listener.Config) model {
	m.cfg = cfg
	return m
}

func appendSample(t *testing.T, c *eventstore.Client, sample string) {
	t.Helper()
	for line := range strings.SplitSeq(sample, ";") {
		var e event
		_, _ = fmt.Sscan(line, &e.Stream, &e.Type, &e.Amount, &e.Other)
		_, err := c.AppendOne(t.Context(), e.Stream, eventstore.Any, eventstore.JSONEvent(e.Type, e))
		require.NoError(t, err)
	}
}

// fixture is a model with its server and its database.
type fixture struct {
	listenertest.Model
	client *eventstore.Client
	db     *database
}

// inBubble runs a test in virtual time, after it has appended the sample.
func (m model) inBubble(t *testing.T, test func(*testing.T, fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := fixture{client: eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), db: newDatabase()}
		if m.sample == "" {
			m.sample = payments
		}
		appendSample(t, f.client, m.sample)
		f.Model = listenertest.Model{Empty: f.db.empty, Dump: f.db.dump}
		f.New = func() (*listener.Listener, error) { return m.newListener(f.client, f.db) }
		if m.unwrite != nil {
			f.Repair = m.repair
		}
		test(t, f)
	})
}

func (m model) check(t *testing.T) (err error) {
	m.inBubble(t, func(t *testing.T, f fixture) { err = listenertest.Check(t.Context(), f.Model) })
	return err
}

func (m model) repair(ctx context.Context, l *listener.Listener, stream string) error {
	return listener.Repair(ctx, l, listener.Rows[rows]{
		Read: func(context.Context, rows, string) (string, error) { return "", nil },
		Delete: func(_ context.Context, tx rows, stream string) error {
			m.unwrite(tx, stream)
			return nil
		},
	}, stream)
}

func (m model) newListener(c *eventstore.Client, db *database) (*listener.Listener, error) {
	cfg := m.cfg
	cfg.Name = "model"
	if cfg.Stream == "" {
		cfg.Stream, cfg.Where = eventstore.AllStreams, eventstore.Category("s")
	}
	if m.process != nil {
		m.handle = m.process(db, &cfg)
	}
	one := func(ctx context.Context, r rows, e eventstore.ResolvedEvent) error {
		return m.handle(ctx, r, decode(e))
	}
	many := func(ctx context.Context, r rows, batch []eventstore.ResolvedEvent) error {
		var events []event
		for _, e := range batch {
			events = append(events, decode(e))
		}
		return m.batch(ctx, r, events)
	}
	var store listener.TxStore[rows] = db
	if m.noLeases {
		store = struct{ listener.TxStore[rows] }{db}
	}
	if m.withoutTx && !m.noStore && cfg.Store == nil {
		cfg.Store = store
	}
	switch {
	case m.withoutTx && m.batch != nil:
		return listener.NewBatch(c, cfg, func(ctx context.Context, batch []eventstore.ResolvedEvent) error { return many(ctx, db, batch) })
	case m.withoutTx:
		return listener.New(c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error { return one(ctx, db, e) })
	case m.batch != nil:
		return listener.NewTxBatch(c, cfg, store, many)
	}
	return listener.NewTx(c, cfg, store, one)
}
