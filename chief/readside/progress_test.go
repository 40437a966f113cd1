package readside_test

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// database is a server in virtual time that a backup can replace.
type database struct {
	*server.Server
	listener atomic.Pointer[bufconn.Listener]
	dropSave atomic.Bool // the next request that saves a checkpoint is lost
}

// droppingConn is a connection to a database.
type droppingConn struct {
	net.Conn
	d *database
}

func (c droppingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(`{"at":`)) && c.d.dropSave.Swap(false) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// open starts the server with the files in a directory.
func (d *database) open(t *testing.T, dir string) {
	t.Helper()
	l := bufconn.Listen(1 << 20)
	srv, err := server.Start(server.Config{HTTP: server.Off, DB: dir, Listen: func(string, string) (net.Listener, error) { return l, nil }})
	require.NoError(t, err)
	d.Server = srv
	d.listener.Store(l)
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	d := new(database)
	d.open(t, t.TempDir())
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d
}

func (d *database) client(t *testing.T) *eventstore.Client {
	t.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := d.listener.Load().DialContext(ctx)
		return droppingConn{conn, d}, err
	}
	c, err := eventstore.Connect(t.Context(), "tcp://admin:changeit@127.0.0.1:1113", eventstore.WithDialer(dial))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func (d *database) backup(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	file, err := os.Create(filepath.Join(dir, "eventstore.db")) // #nosec G304 -- a directory of the test
	require.NoError(t, err)
	require.NoError(t, d.Backup(t.Context(), file))
	require.NoError(t, file.Close())
	return dir
}

// restore replaces the server. The clients find the new one after meanwhile has returned.
func (d *database) restore(t *testing.T, dir string, meanwhile func(*eventstore.Client)) {
	t.Helper()
	require.NoError(t, d.Close())
	next := new(database)
	next.open(t, dir)
	meanwhile(next.client(t))
	d.Server = next.Server
	d.listener.Store(next.listener.Load())
}

// After a restore, each shard continues at a checkpoint of the backup. The new events have positions that the shards had passed
// before the restore.
func TestNoEventIsLeftOutAfterARestore(t *testing.T) {
	for name, test := range map[string]struct {
		age   time.Duration // of the backup
		after int           // new events of each entity before the read sides reconnect
	}{
		"the log is shorter":           {40 * time.Second, 1},
		"the log is longer":            {2 * time.Second, 50},
		"no checkpoint was saved then": {0, 50},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := newDatabase(t)
				client := db.client(t)
				var got received
				start(t, client, readside.Config{Shards: 2, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
				events(t, client, 1, "ann")
				got.until(t, "ann", 1)
				time.Sleep(2 * time.Second) // the checkpoint is saved
				dir := db.backup(t)
				events(t, client, 10, "lost-0", "lost-1")
				got.upTo(t, "lost-0", 10)
				got.upTo(t, "lost-1", 10)
				time.Sleep(test.age)
				db.restore(t, dir, func(c *eventstore.Client) { events(t, c, test.after, ids(2)...) })
				startedAt := time.Now()
				for _, id := range ids(2) {
					require.Len(t, got.upTo(t, id, uint32(test.after)), test.after)
				}
				require.Less(t, time.Since(startedAt), 3*time.Second)
				time.Sleep(20 * time.Second) // the process must not take itself for dead
				events(t, client, 1, "ann")
				got.until(t, "ann", 1, 2)
			})
		})
	}
}

// The client sends a save again after the reconnect, so that the restored server gets a checkpoint of the lost events.
func TestASaveThatReachesARestoredServerIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDatabase(t)
		client := db.client(t)
		var got received
		start(t, client, readside.Config{Shards: 1, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		events(t, client, 1, "ann")
		time.Sleep(3 * time.Second)
		dir := db.backup(t)
		db.dropSave.Store(true)
		events(t, client, 10, "lost")
		time.Sleep(1500 * time.Millisecond)
		require.False(t, db.dropSave.Load())
		db.restore(t, dir, func(c *eventstore.Client) { events(t, c, 50, "next") })
		time.Sleep(10 * time.Second)
		require.Len(t, got.of("next"), 50)
	})
}

// In the backup, one process has all shards. It has given half of them to another one since.
func TestARestoreGivesBackNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDatabase(t)
		var got received
		cfg := readside.Config{Shards: 2, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		start(t, db.client(t), cfg)
		time.Sleep(time.Second)
		dir := db.backup(t)
		start(t, db.client(t), cfg)
		time.Sleep(3 * time.Second)
		db.restore(t, dir, func(c *eventstore.Client) { events(t, c, 1, ids(2)...) })
		for _, id := range ids(2) {
			got.until(t, id, 1)
		}
	})
}

func TestALostConnectionSendsNoEventTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		var got received
		start(t, srv.Client(t), readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		time.Sleep(time.Second) // the events are newer than the lease
		events(t, client, 2, "ann")
		got.until(t, "ann", 1, 2)
		srv.Cut() // before the checkpoint is saved
		events(t, client, 1, "ann")
		got.until(t, "ann", 1, 2, 3)
	})
}

// A server ends the connection when a page is too large for it. Then the client asks again.
func TestALargePageDoesNotHoldUpAShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		events(t, client, 200, "ann")
		var pages atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if len(f.Body) > 20_000 && pages.Add(1)%2 == 1 {
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		var got received
		start(t, client, readside.Config{Shards: 1, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		require.Len(t, got.upTo(t, "ann", 200), 200)
	})
}

// A page with the usual number of such events is larger than a frame may be. Small events before them make the pages grow.
func TestShardsCatchUpWithTheLargestStates(t *testing.T) {
	testenv.FullLaneOnly(t)
	for name, dialect := range map[string]server.Dialect{"client filters": server.Dialect41(), "server filters": server.Dialect2310()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.TLS(), eventstoretest.WithServer(server.Config{Dialect: dialect})).Client(t)
				events(t, client, 100, "small")
				large := &anypb.Any{TypeUrl: "large", Value: make([]byte, 3<<20)}
				for _, id := range ids(30) {
					data, err := proto.Marshal(&chiefpb.StoredEvent{Event: pack(t, wrapperspb.UInt32(1)), ResultingState: large, Format: 1})
					require.NoError(t, err)
					_, err = client.AppendOne(t.Context(), "bank-"+id, eventstore.Any, eventstore.EventData{Type: "large", Data: data})
					require.NoError(t, err)
				}
				var handled sync.Map
				p := start(t, client, readside.Config{LeaseTTL: 15 * time.Second, Sides: []readside.Side{
					{ID: "paused", StartPaused: true, Handler: new(received).handle},
					{ID: "accounts", Handler: func(_ context.Context, r *chiefpb.HandleReadSideRequest) error {
						handled.Store(r.GetMeta().GetEntityId(), true)
						return nil
					}},
				}})
				deadline := time.Now().Add(5 * time.Minute) // in virtual time. Some requests time out first
				for _, id := range ids(30) {
					for _, ok := handled.Load(id); !ok; _, ok = handled.Load(id) {
						require.True(t, time.Now().Before(deadline), "%s is missing after %d new connections", id, client.Stats().Reconnects)
						time.Sleep(100 * time.Millisecond)
					}
				}
				list, err := p.List(t.Context(), "paused")
				require.NoError(t, err)
				require.NotNil(t, list[readside.ShardOf(ids(1)[0], 16)].GetWaitingSince())
				require.Less(t, client.Stats().Reconnects, int64(8), "halving the page until it fits needs more")
			})
		})
	}
}

// written counts the events in the log whose streams begin with a prefix.
func written(t *testing.T, client *eventstore.Client, prefix string) (n int) {
	t.Helper()
	for e, err := range client.ReadAll(t.Context(), eventstore.Start) {
		require.NoError(t, err)
		if strings.HasPrefix(e.Original().Stream, prefix) {
			n++
		}
	}
	return n
}

func TestAnIdleReadSideSavesNoCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		start(t, client, readside.Config{LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		events(t, client, 1, "ann")
		time.Sleep(71 * time.Second)
		before := written(t, client, "")
		time.Sleep(2 * time.Minute)
		require.Equal(t, 2*12, written(t, client, "")-before, "only the signs of life of the process")
	})
}

func TestAScavengeRemovesOldCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		p := start(t, client, readside.Config{Shards: 1, LeaseTTL: 100 * time.Millisecond, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		for range 45 {
			events(t, client, 1, "ann")
			time.Sleep(1100 * time.Millisecond)
		}
		p.stop()
		require.Greater(t, written(t, client, "bank~readside~processes"), 1000)
		_, err := client.Scavenge(t.Context())
		require.NoError(t, err)
		synctest.Wait() // servers from 5.0 on reply when the scavenge has started
		require.Equal(t, 1000, written(t, client, "bank~readside~processes"))
		require.Equal(t, 10, written(t, client, "bank~readside~accounts"))
	})
}
