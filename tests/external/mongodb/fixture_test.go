//go:build linux

package mongodb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

var errWrongCounters = errors.New("the counters are wrong")

// account is a document of the read model.
type account struct {
	ID      string `bson:"_id"`
	Version int64  `bson:"version"`
	Balance int64  `bson:"balance"`
}

// fixture has an event store, an empty collection, and the documents that the events should lead to.
type fixture struct {
	tb       testing.TB
	server   *eventstoretest.Server
	client   *eventstore.Client
	accounts *mongo.Collection
	cfg      listener.Config
	want     map[string]account
}

func newFixture(tb testing.TB, set *replicaSet) *fixture {
	tb.Helper()
	f := &fixture{tb: tb, want: map[string]account{}}
	f.server = eventstoretest.Run(tb, eventstoretest.ForceEmbedded(), eventstoretest.NoAuth())
	var err error
	f.client, err = eventstore.Connect(tb.Context(), f.server.DirectURL())
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, f.client.Close()) })
	f.accounts, f.cfg = configure(f.client, set.client.Database(bson.NewObjectID().Hex()))
	require.NoError(tb, f.accounts.Database().CreateCollection(tb.Context(), f.accounts.Name()))
	return f
}

// deposit appends an event for each amount.
func (f *fixture) deposit(id string, amounts ...int64) {
	f.tb.Helper()
	var events []eventstore.EventData
	balance := f.want[id].Balance
	for _, amount := range amounts {
		events = append(events, eventstore.JSONEvent("Deposited", map[string]int64{"amount": amount}))
		balance += amount
	}
	written, err := f.client.Append(f.tb.Context(), "account-"+id, eventstore.Any, events)
	require.NoError(f.tb, err)
	f.want[id] = account{id, int64(written.Last), balance}
}

// newListener returns the listener of the manual, with f.cfg.
func (f *fixture) newListener() *listener.Listener {
	f.tb.Helper()
	l, err := newListener(f.client, f.accounts, f.cfg)
	require.NoError(f.tb, err)
	return l
}

// catchUp runs a listener in this process until it has handled the stored events.
func (f *fixture) catchUp() {
	f.tb.Helper()
	ctx, cancel := context.WithTimeout(f.tb.Context(), 10*hangTimeout) // the benchmark has many events
	defer cancel()
	cfg := f.cfg
	cfg.OnCaughtUp = func(context.Context) { cancel() }
	l, err := newListener(f.client, f.accounts, cfg)
	require.NoError(f.tb, err)
	require.NoError(f.tb, l.Run(ctx))
	require.ErrorIs(f.tb, ctx.Err(), context.Canceled)
}

// documents returns the read model.
func (f *fixture) documents() map[string]account {
	f.tb.Helper()
	cursor, err := f.accounts.Find(f.tb.Context(), bson.M{})
	require.NoError(f.tb, err)
	var all []account
	require.NoError(f.tb, cursor.All(f.tb.Context(), &all))
	byID := map[string]account{}
	for _, a := range all {
		byID[a.ID] = a
	}
	return byID
}

// check returns errWrongCounters unless each event has taken effect exactly once.
func (f *fixture) check() error {
	f.tb.Helper()
	got := f.documents()
	if maps.Equal(got, f.want) {
		return nil
	}
	for id, want := range f.want {
		if got[id] != want {
			return fmt.Errorf("%w: got %+v, want %+v", errWrongCounters, got[id], want)
		}
	}
	return fmt.Errorf("%w: got %d documents, want %d", errWrongCounters, len(got), len(f.want))
}

// failures returns the streams of the events that are held or skipped.
func (f *fixture) failures() (streams []string) {
	f.tb.Helper()
	for failure, err := range listener.Failures(f.tb.Context(), f.client, listener.SkippedStream(f.cfg.Name)) {
		require.NoError(f.tb, err)
		streams = append(streams, failure.Stream)
	}
	return streams
}

// refuse makes MongoDB refuse the writes whose results match one of the filters, and no others.
func (f *fixture) refuse(filters ...bson.M) {
	f.tb.Helper()
	validator := bson.M{}
	if len(filters) > 0 {
		validator["$nor"] = filters
	}
	command := bson.D{{Key: "collMod", Value: f.accounts.Name()}, {Key: "validator", Value: validator}}
	require.NoError(f.tb, f.accounts.Database().RunCommand(f.tb.Context(), command).Err())
}
