package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/bench/contend/orders"
	"github.com/goeventstore/eventstore/server"
)

const eventsPerOrder = 3

// eventsOf returns the events of the order with this number.
func eventsOf(n int) []eventstore.EventData {
	return []eventstore.EventData{
		eventstore.JSONEvent(orders.Placed, orders.Data{Customer: fmt.Sprint("customer ", n), Cents: 1000 + int64(n)}),
		eventstore.JSONEvent(orders.ItemAdded, orders.Data{Cents: 250}),
		eventstore.JSONEvent(orders.Shipped, orders.Data{Carrier: "post"}),
	}
}

// eventLog is an embedded server with the orders from 1 to count.
type eventLog struct {
	server *server.Server
	client *eventstore.Client
	target string // connection string
	count  int
}

//nolint:contextcheck // the server takes no context
func startLog(ctx context.Context, count int) (*eventLog, error) {
	dialect := server.Dialect261()
	dialect.TLS = false
	s, err := server.Start(server.Config{NoAuth: true, Dialect: dialect})
	if err != nil {
		return nil, err
	}
	l := &eventLog{server: s, target: contend.GRPCTarget(strings.TrimPrefix(s.HTTPURL(), "http://")), count: count}
	l.client, err = eventstore.Connect(ctx, l.target, eventstore.WithLogger(warnings))
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	var failures [32]error // one for each writer
	var writers sync.WaitGroup
	for i := range failures {
		writers.Go(func() {
			for n := 1 + i; n <= count && failures[i] == nil; n += len(failures) {
				_, failures[i] = l.client.Append(ctx, fmt.Sprint(orders.Prefix, n), eventstore.NoStream, eventsOf(n))
			}
		})
	}
	writers.Wait()
	if err := errors.Join(failures[:]...); err != nil {
		return nil, errors.Join(err, l.stop())
	}
	return l, nil
}

func (l *eventLog) stop() error { return errors.Join(l.client.Close(), l.server.Close()) }
