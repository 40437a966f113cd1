// Command readmodel is the hand-written loop of ../../readmodel on a subscription of the official Go client.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"

	"github.com/goeventstore/eventstore/bench/contend/orders"
)

func main() {
	if err := orders.Main(connect); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func connect(ctx context.Context, t orders.Task) (orders.CatchUp, error) {
	settings, err := kurrentdb.ParseConnectionString(t.Server)
	if err != nil {
		return nil, err
	}
	settings.Logger = kurrentdb.NoopLogging()
	client, err := kurrentdb.NewClient(settings)
	if err != nil {
		return nil, err
	}
	if _, err := client.GetServerVersion(); err != nil { // it connects on the first call
		return nil, err
	}
	conn, err := pgx.Connect(ctx, t.Database)
	return func(ctx context.Context) error { return loop(ctx, client, conn) }, err
}

func loop(ctx context.Context, client *kurrentdb.Client, conn *pgx.Conn) error {
	var commit, prepare *uint64
	if err := conn.QueryRow(ctx, orders.LoadPosition).Scan(&commit, &prepare); err != nil {
		return err
	}
	options := kurrentdb.SubscribeToAllOptions{
		From:   kurrentdb.Start{},
		Filter: &kurrentdb.SubscriptionFilter{Type: kurrentdb.StreamFilterType, Prefixes: []string{orders.Prefix}},
	}
	if commit != nil {
		options.From = kurrentdb.Position{Commit: *commit, Prepare: *prepare}
	}
	sub, err := client.SubscribeToAll(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	batch := new(pgx.Batch)
	var last kurrentdb.Position
	flush := func() error {
		if batch.Len() == 0 {
			return nil
		}
		full := batch
		batch = new(pgx.Batch)
		full.Queue(orders.SavePosition, last.Commit, last.Prepare)
		return conn.SendBatch(ctx, full).Close() // a batch is one transaction
	}
	for {
		got := sub.Recv()
		switch {
		case got.SubscriptionDropped != nil:
			return got.SubscriptionDropped.Error
		case got.CaughtUp != nil:
			return flush()
		case got.EventAppeared == nil:
			continue
		}
		e := got.EventAppeared.Event
		sql, args, err := orders.Statement(e.StreamID, e.EventType, e.Data)
		if err != nil {
			return err
		}
		batch.Queue(sql, args...)
		last = e.Position
		if batch.Len() < orders.BatchSize {
			continue
		}
		if err := flush(); err != nil {
			return err
		}
	}
}
