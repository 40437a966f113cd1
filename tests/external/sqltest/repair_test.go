package sqltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// The read model of these tests has a row for each order, which lists the numbers of its events.

func (f *fixture) appendTo(stream string, n int) {
	_, err := f.client.Append(f.t.Context(), stream, eventstore.Any, slices.Repeat([]eventstore.EventData{{Type: goodEvent}}, n))
	require.NoError(f.t, err)
}

func ordersConfig(partitions int) listener.Config {
	return listener.Config{Name: checkpoint, Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: partitions}
}

func listNumber(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
	return tx.write(ctx, `INSERT INTO orders VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET events = orders.events || excluded.events`,
		e.Event.Stream, fmt.Sprint(e.Event.Number, " "))
}

var orderRows = listener.Rows[txn]{
	Read: func(ctx context.Context, tx txn, stream string) (text string, err error) {
		const query = `SELECT coalesce(max(events), '') FROM orders WHERE id = $1`
		switch tx := tx.(type) {
		case sqlTxn:
			err = tx.tx.QueryRowContext(ctx, query, stream).Scan(&text)
		case pgxTxn:
			err = tx.tx.QueryRow(ctx, query, stream).Scan(&text)
		}
		return text, err
	},
	Delete: func(ctx context.Context, tx txn, stream string) error {
		return tx.write(ctx, `DELETE FROM orders WHERE id = $1`, stream)
	},
}

// ordersJob is a process that has a listener and never runs it.
type ordersJob struct {
	f        *fixture
	store    anyStore
	listener *listener.Listener
}

// followOrders builds the read model of five orders, and keeps it running.
func (f *fixture) followOrders(partitions int) *listener.Listener {
	f.exec(`CREATE TABLE orders (id TEXT PRIMARY KEY, events TEXT CHECK (events <> 'refused'))`)
	for i := range 5 {
		f.appendTo(fmt.Sprint("order-", i), 2)
	}
	l := f.follow(f.open(""), ordersConfig(partitions), listNumber)
	require.NoError(f.t, l.CatchUp(f.t.Context()))
	return l
}

func (f *fixture) ordersJob(partitions int, settings string, h handler) ordersJob {
	store := f.open(settings)
	l, err := store.newTx(f.client, ordersConfig(partitions), h)
	require.NoError(f.t, err)
	return ordersJob{f, store, l}
}

// despiteStalls calls f again if a stream has needed more than a second, which any can on a busy machine.
func despiteStalls(f func() error) (err error) {
	for range 10 {
		err = f()
		if err == nil || !strings.Contains(err.Error(), "for more than 1s") {
			break
		}
	}
	return err
}

func (j ordersJob) repairOnce(streams ...string) error {
	return j.store.repair(j.f.t.Context(), j.listener, orderRows, streams...)
}

func (j ordersJob) repair(streams ...string) error {
	return despiteStalls(func() error { return j.repairOnce(streams...) })
}

func (j ordersJob) wrongStreams() (streams []string) {
	require.NoError(j.f.t, despiteStalls(func() error {
		streams = nil
		for difference, err := range j.store.verify(j.f.t.Context(), j.listener, orderRows) {
			if err != nil {
				return err
			}
			streams = append(streams, difference.Stream)
		}
		return nil
	}))
	return streams
}

func TestRowsAreRepairedUnderConstantWrites(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{0, 2} {
		each(t, fmt.Sprint(partitions, " partitions"), everywhere, func(t *testing.T, f *fixture) {
			active := f.followOrders(partitions)
			f.exec(`UPDATE orders SET events = 'x' || events WHERE id = 'order-1'`)
			f.exec(`DELETE FROM orders WHERE id = 'order-3'`)
			var writer sync.WaitGroup
			writer.Go(func() {
				for i := range 100 {
					f.appendTo(fmt.Sprint("order-", i%5), 1)
					time.Sleep(2 * time.Millisecond)
				}
			})
			defer writer.Wait()

			job := f.ordersJob(partitions, "", listNumber)
			require.Equal(t, []string{"order-1", "order-3"}, job.wrongStreams())
			for range 10 {
				require.NoError(t, job.repair("order-0", "order-1", "order-3"))
			}
			writer.Wait()
			require.NoError(t, active.CatchUp(t.Context()))
			require.Empty(t, job.wrongStreams())
			require.Equal(t, []int64{5}, f.numbers(f.db,
				`SELECT count(*) FROM orders WHERE events = '0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 '`))
		})
	}
}

// Each handler would keep the lock for as long as the test lets it. The listener must get on meanwhile.
func TestASlowRepairLosesItsLock(t *testing.T) {
	t.Parallel()
	for name, block := range map[string]func(ctx context.Context, tx txn, release <-chan struct{}) error{
		"a slow statement": func(ctx context.Context, tx txn, _ <-chan struct{}) error {
			return tx.write(ctx, `SELECT pg_sleep(600)`)
		},
		"a handler that ignores its context": func(_ context.Context, _ txn, release <-chan struct{}) error {
			<-release
			return nil
		},
	} {
		each(t, name, allDrivers, func(t *testing.T, f *fixture) {
			active := f.followOrders(0)
			f.exec(`UPDATE orders SET events = 'x' WHERE id = 'order-1'`)
			hasLock, release, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			job := f.ordersJob(0, "", func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				if e.Event.Number == 0 {
					return listNumber(ctx, tx, e)
				}
				close(hasLock)
				return block(ctx, tx, release)
			})
			go func() { result <- job.repairOnce("order-1") }()
			<-hasLock
			f.appendTo("order-2", 1)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // below the time after which a lease would free the row
			defer cancel()
			err := active.WaitFor(ctx, "order-2", 2)
			close(release)
			require.NoError(t, err)
			require.ErrorContains(t, <-result, "for more than 1s, so it was rolled back")
			require.Equal(t, []int64{1}, f.numbers(f.db, `SELECT count(*) FROM orders WHERE events = 'x'`))
		})
	}
}

func TestAStatementThatFailsInARepairConcernsOnlyItsStream(t *testing.T) {
	t.Parallel()
	each(t, "a check", everywhere, func(t *testing.T, f *fixture) {
		f.followOrders(0)
		f.exec(`UPDATE orders SET events = 'x'`)
		job := f.ordersJob(0, "", func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			if e.Event.Stream == "order-1" {
				return tx.write(ctx, `INSERT INTO orders VALUES ('other', 'refused')`)
			}
			return listNumber(ctx, tx, e)
		})
		require.ErrorContains(t, job.repair("order-1", "order-2"), `repair "order-1"`)
		require.Equal(t, []int64{4}, f.numbers(f.db, `SELECT count(*) FROM orders WHERE events = 'x'`))
	})
}

func TestARepairNeedsOneConnectionAndSurvivesItsLoss(t *testing.T) {
	t.Parallel()
	each(t, "a cut", []storeKind{viaQueue}, func(t *testing.T, f *fixture) {
		f.followOrders(2)
		f.exec(`DELETE FROM orders`)
		job := f.ordersJob(2, " pool_max_conns=1", listNumber)
		f.proxy.arm(beforeStatement("delete from orders"), (*link).cut)
		require.NoError(t, job.repair("order-1"))
		require.True(t, f.proxy.hasFired())
		require.Equal(t, []string{"order-0", "order-2", "order-3", "order-4"}, job.wrongStreams())
	})
}

// The statement of a job waits for a row, and the job never cancels it, as if it had died.
func TestAJobThatGoesSilentInAStatementLosesItsLock(t *testing.T) {
	t.Parallel()
	each(t, "a locked row", bothStores, func(t *testing.T, f *fixture) {
		active := f.followOrders(0)
		operator := f.session()
		operator(`BEGIN; UPDATE orders SET events = 'x' WHERE id = 'order-1'`)
		store, err := f.kind.open(t.Context(), f.direct.source)
		require.NoError(t, err)
		defer store.close()
		l, err := store.newTx(f.client, ordersConfig(0), listNumber)
		require.NoError(t, err)
		hasLock, result := make(chan struct{}), make(chan error, 1)
		rows := orderRows
		rows.Delete = func(ctx context.Context, tx txn, stream string) error {
			close(hasLock)
			return tx.exec(context.WithoutCancel(ctx), `DELETE FROM orders WHERE id = $1`, stream)
		}
		go func() { result <- store.repair(t.Context(), l, rows, "order-1") }()
		<-hasLock
		f.appendTo("order-2", 1)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err = active.WaitFor(ctx, "order-2", 2)
		operator(`ROLLBACK`)
		require.NoError(t, err)
		require.ErrorContains(t, <-result, "for more than 1s")
	})
}
