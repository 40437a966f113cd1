package pgxstore_test

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

const (
	// takeoverTTL never expires during a test. So each takeover is an early one, and no test has to measure a time.
	takeoverTTL = time.Hour
	// takeoverLookTime is enough for a standby to look twice, unless the machine is busy. A test waits this long before it
	// asserts that no standby has taken over.
	takeoverLookTime = 2500 * time.Millisecond
)

// takeoverRig is a database and an event store for the replicas of the listener "orders". Its handler records in the table
// handled who has handled each event. The application_name of each replica's connections is the schema and its owner.
type takeoverRig struct {
	tb     testing.TB
	source string
	schema string
	pool   *pgxpool.Pool
	events *eventstoretest.Server
	client *eventstore.Client
	count  int64 // of the events that were written
}

var takeoverSchemas atomic.Int32

// newTakeoverRig uses a new schema of the server, or of the shared server if that is nil.
func newTakeoverRig(tb testing.TB, server *postgres.Server, options ...eventstoretest.Option) *takeoverRig {
	tb.Helper()
	if server == nil {
		postgres.Need(tb)
		require.NoError(tb, startShared())
		server = shared
	}

	r := &takeoverRig{tb: tb, events: eventstoretest.Run(tb, options...)}
	r.client = r.events.Client(tb)
	r.schema = "takeover" + strconv.Itoa(int(takeoverSchemas.Add(1)))
	r.connect(server, "postgres")
	r.createTables()
	return r
}

func (r *takeoverRig) createTables() {
	r.exec(`CREATE SCHEMA ` + r.schema + `; CREATE TABLE handled (n bigint, owner text)`)
	require.NoError(r.tb, pgxstore.CreateTable(r.tb.Context(), r.pool, "checkpoints"))
}

// connect directs the test's own queries, and the replicas that start later, to a database.
func (r *takeoverRig) connect(server *postgres.Server, database string) {
	r.source = server.Source(database) + " options=-csearch_path=" + r.schema
	pool, err := pgxpool.New(r.tb.Context(), r.source)
	require.NoError(r.tb, err)
	r.tb.Cleanup(pool.Close)
	r.pool = pool
}

func (r *takeoverRig) exec(statement string, args ...any) {
	r.tb.Helper()
	_, err := r.pool.Exec(r.tb.Context(), statement, args...)
	require.NoError(r.tb, err)
}

func (r *takeoverRig) text(query string, args ...any) (text string) {
	r.tb.Helper()
	require.NoError(r.tb, r.pool.QueryRow(r.tb.Context(), `SELECT (`+query+`)::text`, args...).Scan(&text))
	return text
}

// await waits until an SQL condition holds.
func (r *takeoverRig) await(condition string, args ...any) {
	r.tb.Helper()
	holds := func() (holds bool) {
		err := r.pool.QueryRow(r.tb.Context(), `SELECT (`+condition+`) IS TRUE`, args...).Scan(&holds)
		return err == nil && holds
	}
	if !assert.Eventually(r.tb, holds, time.Minute, 20*time.Millisecond, "%s %v", condition, args) {
		r.tb.Fatal(r.text(`SELECT concat('the checkpoints are:', string_agg(E'\n' || checkpoints::text, '' ORDER BY name)) FROM checkpoints`))
	}
}

// write appends an event to each of so many streams.
func (r *takeoverRig) write(streams int) {
	r.tb.Helper()
	for i := range streams {
		_, err := r.client.AppendOne(r.tb.Context(), "order-"+strconv.Itoa(i), eventstore.Any, eventstore.JSONEvent("placed", r.count))
		require.NoError(r.tb, err)
		r.count++
	}
}

// awaitRows waits until all events are handled, and checks that each was applied once.
func (r *takeoverRig) awaitRows() {
	r.tb.Helper()
	r.await(`SELECT count(DISTINCT n) = $1 FROM handled`, r.count)
	require.Equal(r.tb, "true", r.text(`SELECT count(*) = $1 FROM handled`, r.count))
}

// nextHandler writes an event, and returns the owner that has handled it.
func (r *takeoverRig) nextHandler() string {
	r.tb.Helper()
	r.write(1)
	r.awaitRows()
	return r.text(`SELECT owner FROM handled WHERE n = $1`, r.count-1)
}

func (r *takeoverRig) leaseOwner() string {
	r.tb.Helper()
	return r.text(`SELECT owner FROM checkpoints WHERE name = 'orders'`)
}

// takeoverLocks selects the shared advisory locks of the connections whose application_name is $1.
const takeoverLocks = ` FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE locktype = 'advisory' AND mode = 'ShareLock' AND application_name = $1`

func (r *takeoverRig) awaitLocks(owner string, count int) {
	r.tb.Helper()
	r.await(`SELECT count(*) = $2`+takeoverLocks, r.schema+owner, count)
}

// terminate ends all connections of a replica, and returns when they are gone.
func (r *takeoverRig) terminate(owner string) {
	r.tb.Helper()
	r.await(`SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity WHERE application_name = $1`, r.schema+owner)
}

func takeoverConfig(owner string) listener.Config {
	return listener.Config{
		Name:     "orders",
		Stream:   eventstore.AllStreams,
		Where:    eventstore.Category("order"),
		Owner:    owner,
		LeaseTTL: takeoverTTL,
	}
}

func takeoverHandler(owner string) func(context.Context, *pgxstore.Tx, eventstore.ResolvedEvent) error {
	return func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue(`INSERT INTO handled VALUES ($1::text::bigint, $2)`, string(e.Event.Data), owner)
		return nil
	}
}

// takeoverPod is a replica in the process of the test, with a pool of its own.
type takeoverPod struct {
	rig   *takeoverRig
	owner string
	pool  *pgxpool.Pool
	store *pgxstore.Store

	isCutOff atomic.Bool            // it cannot open connections
	socket   atomic.Pointer[string] // replaces the socket of the server, if set
	open     atomic.Int32           // counts the connections for which the pool's BeforeClose has not been called yet
}

func (r *takeoverRig) newPod(owner, settings string) *takeoverPod {
	r.tb.Helper()
	p := &takeoverPod{rig: r, owner: owner}
	config, err := pgxpool.ParseConfig(r.source + " application_name=" + r.schema + owner + " " + settings)
	require.NoError(r.tb, err)
	config.ConnConfig.DialFunc = p.dial
	config.BeforeClose = func(*pgx.Conn) { p.open.Add(-1) }
	config.AfterConnect = func(context.Context, *pgx.Conn) error {
		p.open.Add(1)
		return nil
	}

	p.pool, err = pgxpool.NewWithConfig(r.tb.Context(), config)
	require.NoError(r.tb, err)
	r.tb.Cleanup(p.pool.Close)
	p.store, err = pgxstore.New(r.tb.Context(), p.pool, "checkpoints")
	require.NoError(r.tb, err)
	return p
}

func (p *takeoverPod) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if p.isCutOff.Load() {
		return nil, errors.New("the network is down")
	}
	if socket := p.socket.Load(); socket != nil {
		address = *socket
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// cutOff ends the connections of the pod and lets it open no others, which looks like its death.
func (p *takeoverPod) cutOff() {
	p.isCutOff.Store(true)
	p.rig.terminate(p.owner)
}

// follow runs a listener with transactions until stop is called or the test ends.
func (p *takeoverPod) follow(cfg listener.Config) (l *listener.Listener, stop func()) {
	p.rig.tb.Helper()
	l, err := listener.NewTx(p.rig.client, cfg, p.store, takeoverHandler(p.owner))
	require.NoError(p.rig.tb, err)
	return l, p.rig.run(l)
}

func (r *takeoverRig) run(l *listener.Listener) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(r.tb, l.Run(ctx)) })
	stop = func() {
		cancel()
		running.Wait()
	}
	r.tb.Cleanup(stop)
	return stop
}
