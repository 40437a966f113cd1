package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore/bench/contend/orders"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

// The networks between a contender and the database.
const (
	loopback = "loopback"
	delayed  = "1ms"
)

var networks = []string{loopback, delayed}

// database is PostgreSQL with its default durability, on a TCP port and behind a proxy.
type database struct {
	server  *postgres.Server
	proxy   *proxy
	admin   *pgx.Conn
	sources map[string]string // connection strings, by network
}

func startDatabase(ctx context.Context) (*database, error) {
	free, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	addr := free.Addr().(*net.TCPAddr)
	if err := free.Close(); err != nil {
		return nil, err
	}
	d := new(database)
	d.server, err = postgres.Start("fsync=on", "listen_addresses=127.0.0.1", fmt.Sprint("port=", addr.Port)) //nolint:contextcheck // stop ends it
	if err != nil {
		return nil, err
	}
	d.proxy, err = startProxy(ctx, addr.String())
	if err != nil {
		return nil, errors.Join(err, d.server.Stop())
	}
	const source = "postgres://postgres@%v/postgres?sslmode=disable"
	d.sources = map[string]string{loopback: fmt.Sprintf(source, addr), delayed: fmt.Sprintf(source, d.proxy.listener.Addr())}
	d.admin, err = pgx.Connect(ctx, d.sources[loopback])
	if err != nil {
		return nil, errors.Join(err, d.stop())
	}
	return d, nil
}

// stop also ends all connections.
func (d *database) stop() error { return errors.Join(d.proxy.close(), d.server.Stop()) }

// describe returns the settings that matter most, and the measured time of a round trip on each network.
func (d *database) describe(ctx context.Context) (string, error) {
	var text string
	err := d.admin.QueryRow(ctx, `SELECT format('PostgreSQL %s, fsync %s, synchronous_commit %s',
		current_setting('server_version'), current_setting('fsync'), current_setting('synchronous_commit'))`).Scan(&text)
	if err != nil {
		return "", err
	}
	for _, network := range networks {
		conn, err := pgx.Connect(ctx, d.sources[network])
		if err != nil {
			return "", err
		}
		times := make([]time.Duration, 51)
		for i := range times {
			began := time.Now()
			err = errors.Join(err, conn.Ping(ctx))
			times[i] = time.Since(began)
		}
		if err := errors.Join(err, conn.Close(ctx)); err != nil {
			return "", err
		}
		text += fmt.Sprintf("; round trip on %s: %v", network, median(times).Round(time.Microsecond))
	}
	return text, nil
}

// reset creates empty tables. Its CHECKPOINT keeps a run from paying for the writes of earlier ones.
func (d *database) reset(ctx context.Context) error {
	_, err := d.admin.Exec(ctx, `DROP TABLE IF EXISTS orders, documents, history, positions, checkpoints;
		CREATE TABLE orders (id text PRIMARY KEY, customer text NOT NULL, cents bigint NOT NULL, carrier text, parcels int NOT NULL DEFAULT 0);
		CREATE TABLE documents (id text PRIMARY KEY, data jsonb NOT NULL);
		CREATE TABLE history (id text NOT NULL, type text NOT NULL, customer text NOT NULL, cents bigint NOT NULL, carrier text NOT NULL);
		CREATE TABLE positions (commit_position bigint, prepare_position bigint);
		INSERT INTO positions VALUES (NULL, NULL)`)
	if err != nil {
		return err
	}
	_, err = d.admin.Exec(ctx, `CHECKPOINT`)
	return err
}

// check compares each row that a contender has written with the events of that many orders; see eventsOf.
func (d *database) check(ctx context.Context, contender string, count int) error {
	got := `SELECT id, customer, cents, carrier, parcels FROM orders`
	want := `SELECT n::text, 'customer ' || n, 1000 + n + 250, 'post', 1 FROM generate_series(1, $1) n`
	if setups[contender].saves {
		got = `SELECT id, o.* FROM documents, jsonb_to_record(data) o (customer text, cents bigint, carrier text, parcels int)`
	}
	if contender == handCopy || contender == batchCopy {
		got = `SELECT * FROM history`
		want = fmt.Sprintf(`SELECT n::text, e.* FROM generate_series(1, $1) n,
			LATERAL (VALUES ('%s', 'customer ' || n, 1000 + n, ''), ('%s', '', 250, ''), ('%s', '', 0, 'post')) e`,
			orders.Placed, orders.ItemAdded, orders.Shipped)
	}
	var missing, wrong int
	query := fmt.Sprintf(`SELECT (SELECT count(*) FROM (%[2]s EXCEPT ALL %[1]s) a), (SELECT count(*) FROM (%[1]s EXCEPT ALL %[2]s) b)`, got, want)
	if err := d.admin.QueryRow(ctx, query, count).Scan(&missing, &wrong); err != nil {
		return err
	}
	if missing > 0 || wrong > 0 {
		return fmt.Errorf("after %d orders, %d rows are missing, and %d are wrong or repeated", count, missing, wrong)
	}
	return nil
}
