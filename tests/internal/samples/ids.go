package samples

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// IDName is the name of the checkpoint in the samples with ids.
const IDName = "ids"

// SampleEvent is the id of the event that the listener of these samples has handled.
var SampleEvent = uuid.MustParse("0b1c2d3e-0000-4000-8000-00000000000a")

// WithServer calls f with a client of a new server.
//
//nolint:contextcheck // a server has no context
func WithServer(ctx context.Context, f func(*eventstore.Client) error) (err error) {
	srv, err := server.Start(server.Config{HTTP: server.Off})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, srv.Close()) }()
	c, err := eventstore.Connect(ctx, srv.URL())
	if err != nil {
		return err
	}
	return errors.Join(f(c), c.Close())
}

// Listen runs the listener IDName until it has caught up with a new server, whose stream has one event with this id.
func Listen(ctx context.Context, store listener.Store, event uuid.UUID) error {
	return WithServer(ctx, func(c *eventstore.Client) error {
		if _, err := c.Append(ctx, "s", eventstore.NoStream, []eventstore.EventData{{ID: event, Type: "written"}}); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		cfg := listener.Config{Name: IDName, Stream: "s", Store: store, OnCaughtUp: func(context.Context) { cancel() }}
		l, err := listener.New(c, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
		if err != nil {
			return err
		}
		return l.Run(ctx)
	})
}
