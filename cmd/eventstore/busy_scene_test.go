package main

import (
	"context"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/busy"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	listeners "github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

// busyScene has a source with orders, a target for copies, and somebody else who keeps writing.
type busyScene struct {
	t              *testing.T
	ctx            context.Context //nolint:containedctx // ends a call that would never end
	source, target *eventstoretest.Server
	distant        faultnet.Distance
	client         *eventstore.Client // of the source, and distant
	near           *eventstore.Client // of the source, without latency
	db             *bbolt.DB          // has the read model
}

// The destinations to which others write.
const (
	toOtherStreams = "other streams"
	toOwnCategory  = "own category"
	toTarget       = "target"
)

var orderCategory = eventstore.Category("order")

func newBusyScene(t *testing.T, kind eventstoretest.Option, writes string) *busyScene {
	t.Helper()
	network := memnet.New()
	s := &busyScene{t: t, distant: busy.Distant(network), source: eventstoretest.Run(t, eventstoretest.OnNetwork(network), kind)}
	time.Sleep(time.Second) // so that the two logs do not look like the same
	s.target = eventstoretest.Run(t, eventstoretest.OnNetwork(network), kind)
	s.client, s.near = s.source.Client(t, eventstore.WithDialer(s.distant.Dial)), s.source.Client(t)

	var err error
	s.db, err = bbolt.Open(filepath.Join(t.TempDir(), "model.db"), 0o600, &bbolt.Options{NoSync: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.db.Close()) })

	for i := range 60 {
		s.place(fmt.Sprint("order-", i%5))
	}
	switch writes {
	case toOtherStreams:
		busy.Write(t, s.near, "click")
	case toOwnCategory:
		busy.Write(t, s.near, "order")
	case toTarget:
		busy.Write(t, s.target.Client(t), "click")
	}
	time.Sleep(time.Second)

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	s.ctx = ctx
	return s
}

func (s *busyScene) place(stream string) (number int64) {
	result, err := s.near.AppendOne(s.t.Context(), stream, eventstore.Any, eventstore.JSONEvent("placed", 1))
	require.NoError(s.t, err)
	return int64(result.Last)
}

// orderIDs returns the IDs of the orders among some events.
func (s *busyScene) orderIDs(events iter.Seq2[eventstore.ResolvedEvent, error]) (ids []string) {
	for e, err := range events {
		require.NoError(s.t, err)
		if orderCategory.Match(e.Original()) {
			ids = append(ids, e.Event.ID.String())
		}
	}
	return ids
}

// storedIn returns the IDs of a server's orders. It reads backward, so it does not depend on the code under test.
func (s *busyScene) storedIn(server *eventstore.Client) []string {
	return s.orderIDs(server.ReadAll(s.ctx, eventstore.End, eventstore.Backward()))
}

// covers requires that call returns each order that was stored before it began, and none twice.
func (s *busyScene) covers(call func() (ids []string)) {
	s.t.Helper()
	before := s.storedIn(s.near)
	require.NotEmpty(s.t, before)
	got := call()
	require.Subset(s.t, got, before)
	require.Len(s.t, slices.Compact(slices.Sorted(slices.Values(got))), len(got), "without repetitions")
}

// The read model has a row for each stream, with the IDs of its events.
var (
	orderBucket = []byte("orders")
	orderRows   = listeners.Rows[*bbolt.Tx]{
		Read: func(_ context.Context, tx *bbolt.Tx, stream string) (string, error) {
			return string(tx.Bucket(orderBucket).Get([]byte(stream))), nil
		},
		Delete: func(_ context.Context, tx *bbolt.Tx, stream string) error {
			return tx.Bucket(orderBucket).Delete([]byte(stream))
		},
	}
)

func addOrder(_ context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
	rows, err := tx.CreateBucketIfNotExists(orderBucket)
	if err != nil {
		return err
	}
	key := []byte(e.Event.Stream)
	return rows.Put(key, fmt.Appendf(nil, "%s %s", rows.Get(key), e.Event.ID))
}

// applied returns the IDs in the read model.
func (s *busyScene) applied() (ids []string) {
	require.NoError(s.t, s.db.View(func(tx *bbolt.Tx) error {
		rows := tx.Bucket(orderBucket)
		if rows == nil {
			return nil
		}
		return rows.ForEach(func(_, row []byte) error {
			ids = append(ids, strings.Fields(string(row))...)
			return nil
		})
	}))
	return ids
}

func (s *busyScene) loseRow(stream string) {
	require.NoError(s.t, s.db.Update(func(tx *bbolt.Tx) error { return orderRows.Delete(s.ctx, tx, stream) }))
}

// storeInBubble lets transactions wait for a channel, because virtual time stands still while one waits for the mutex of bbolt.
type storeInBubble struct {
	*boltstore.Store
	lock chan struct{} // has a value during a transaction
}

func (s storeInBubble) InTx(ctx context.Context, name string, do func(*bbolt.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	return s.Store.InTx(ctx, name, do)
}

// listen runs the read model until the test ends.
func (s *busyScene) listen(cfg listeners.Config) *listeners.Listener {
	store, err := boltstore.New(s.db, "checkpoints")
	require.NoError(s.t, err)
	cfg.Name, cfg.Stream = "orders", eventstore.AllStreams
	l, err := listeners.NewTx(s.client, cfg, storeInBubble{store, make(chan struct{}, 1)}, addOrder)
	require.NoError(s.t, err)
	ended := make(chan error, 1)
	go func() { ended <- l.Run(s.t.Context()) }()
	s.t.Cleanup(func() { require.NoError(s.t, <-ended) })
	return l
}

func (s *busyScene) caughtUp() *listeners.Listener {
	l := s.listen(listeners.Config{Where: orderCategory, Report: true})
	require.NoError(s.t, l.CatchUp(s.ctx))
	return l
}

// command runs a command of the CLI against the source, over the distant network, and returns its output.
func (s *busyScene) command(args ...string) string {
	var line commandLine
	parsed, err := kong.Must(&line, skipOtherCommands(args)).Parse(append(args, "--connect", s.source.URL()))
	require.NoError(s.t, err)
	for _, r := range []*remote{
		&line.Status.remote, &line.Export.remote, &line.Copy.remote, &line.Copy.to, &line.Translate.remote, &line.Translate.to,
	} {
		r.dial = s.distant.Dial
	}
	var stdout, stderr locked.Text
	parsed.BindTo(s.ctx, (*context.Context)(nil))
	err = parsed.Run(stdio{out: &stdout, err: &stderr})
	require.NoError(s.t, err, "%s\n%s", stdout.String(), stderr.String())
	return stdout.String()
}
