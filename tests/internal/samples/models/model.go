// Package models writes and continues the samples of read models: the log of a server together with a database, as a
// release left them in one of the [states]. Each store of checkpoints supplies a [Model].
//
// The package uses only the public API, so it shows what a program sees after an upgrade, however the listener works inside.
package models

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// A Model is a read model that lists the names of the applied events, such as "1@order-2", together with its checkpoints.
type Model interface {
	// Checkpoints returns the store of the listener.
	Checkpoints() listener.Store
	// Listener returns a listener that adds each event to the list, but returns errBug for those in failing.
	Listener(c *eventstore.Client, cfg *listener.Config, failing []string) (*listener.Listener, error)
	// Applied returns the list, in the order in which the events were added.
	Applied(ctx context.Context) ([]string, error)
	// Reset empties the list, and moves the listener back to the start.
	Reset(ctx context.Context, l *listener.Listener) error
}

var errBug = errors.New("this release has a bug")

// removedEvent is the name of any event that the server no longer has.
const removedEvent = "removed"

func nameOf(e *eventstore.Event) string {
	if e == nil {
		return removedEvent
	}
	return fmt.Sprintf("%d@%s", e.Number, e.Stream)
}

// Tx is a Model in a database with transactions of the type T.
type Tx[T any] struct {
	Store listener.TxStore[T]
	Add   func(ctx context.Context, tx T, event string) error
	Clear func(ctx context.Context, tx T) error
	List  func(ctx context.Context) ([]string, error)
}

// Checkpoints implements [Model].
func (m Tx[T]) Checkpoints() listener.Store { return m.Store }

// Listener implements [Model].
func (m Tx[T]) Listener(c *eventstore.Client, cfg *listener.Config, failing []string) (*listener.Listener, error) {
	return listener.NewTx(c, *cfg, m.Store, func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error {
		event := nameOf(e.Event)
		if slices.Contains(failing, event) {
			return errBug
		}
		return m.Add(ctx, tx, event)
	})
}

// Applied implements [Model].
func (m Tx[T]) Applied(ctx context.Context) ([]string, error) { return m.List(ctx) }

// Reset implements [Model].
func (m Tx[T]) Reset(ctx context.Context, l *listener.Listener) error {
	return listener.Reset(ctx, l, m.Clear)
}

// transactional is a Tx of any type.
type transactional interface {
	// watched returns the same model, whose store calls before ahead of each transaction, and fails with its error.
	watched(before func() error) Model
}

func (m Tx[T]) watched(before func() error) Model {
	m.Store = watchedStore[T]{m.Store, before}
	return m
}

type watchedStore[T any] struct {
	listener.TxStore[T]
	before func() error
}

func (s watchedStore[T]) InTx(ctx context.Context, name string, do func(T, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	err := s.before()
	if err != nil {
		return err
	}
	return s.TxStore.InTx(ctx, name, do)
}

// InStreams returns a Model without transactions, which keeps its list and its checkpoints on the server.
func InStreams(c *eventstore.Client) Model { return streams{c} }

type streams struct{ client *eventstore.Client }

// listStream has an event for each applied one, with the name as its data.
const listStream = "applied"

func (m streams) Checkpoints() listener.Store { return listener.StreamStore(m.client, "checkpoint-") }

func (m streams) Listener(c *eventstore.Client, cfg *listener.Config, failing []string) (*listener.Listener, error) {
	withStore := *cfg
	withStore.Store = m.Checkpoints()
	return listener.New(c, withStore, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		event := nameOf(e.Event)
		if slices.Contains(failing, event) {
			return errBug
		}
		// If the end of Run canceled this append, the event could be in the list although it counts as unhandled.
		_, err := c.AppendOne(context.WithoutCancel(ctx), listStream, eventstore.Any, eventstore.EventData{Type: "applied", Data: []byte(event)})
		return err
	})
}

func (m streams) Applied(ctx context.Context) (names []string, _ error) {
	for e, err := range m.client.ReadStream(ctx, listStream, eventstore.Start) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			break
		}
		if err != nil {
			return nil, err
		}
		names = append(names, string(e.Event.Data))
	}
	return names, nil
}

func (m streams) Reset(ctx context.Context, l *listener.Listener) error {
	_, err := m.client.Delete(ctx, listStream, eventstore.Any)
	if err != nil {
		return err
	}
	return m.Checkpoints().Save(ctx, l.Name(), eventstore.Start)
}
