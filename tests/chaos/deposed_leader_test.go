package chaos_test

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// deposal is a cluster of five nodes whose leader is left with one follower, and steps down while a write
// of each kind is pending.
type deposal struct {
	*eventstoretest.ClusterServer
	t                       *testing.T
	leader, follower, third int
	grpc                    bool

	mu                   sync.Mutex
	confirmed, delivered []string // the streams of writes, and of events that a subscription at the leader got
}

// at returns a client that stays at a node and repeats nothing.
func (d *deposal) at(id int) *eventstore.Client {
	target := strings.Replace(d.Cluster.NodeURL(id), "://", "://admin:changeit@", 1)
	if d.grpc {
		target = strings.Replace(d.HTTPURL(id), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
	}
	c, err := eventstore.Connect(d.t.Context(), target, eventstore.WithDialer(d.Dial), eventstore.WithRequireLeader(false), eventstore.WithMaxAttempts(1))
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (d *deposal) record(list *[]string, stream string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	*list = append(*list, stream)
}

// pendingWrites returns a write of each kind by its stream. The names contain "pending".
func (d *deposal) pendingWrites(several bool) map[string]func(stream string) error {
	ctx := d.t.Context()
	three := func() []eventstore.EventData { return []eventstore.EventData{{Type: "t"}, {Type: "t"}, {Type: "t"}} }
	c, forwarding, failed := d.at(d.leader), d.at(d.follower), func(_ any, err error) error { return err }
	writes := map[string]func(string) error{
		"pending-append":     func(s string) error { return failed(c.Append(ctx, s, eventstore.NoStream, three())) },
		"pending-forwarded":  func(s string) error { return failed(forwarding.Append(ctx, s, eventstore.NoStream, three())) },
		"pending-hardDelete": func(s string) error { return failed(c.HardDelete(ctx, s, eventstore.Any)) },
		"pending-metadata":   func(s string) error { return failed(c.SetRawMetadata(ctx, s, eventstore.Any, []byte("{}"))) },
		"pending-delete":     func(string) error { return failed(c.Delete(ctx, "old-1", 0)) },
	}
	if !d.grpc {
		tx, err := c.StartTransaction(ctx, "pending-transaction", eventstore.NoStream)
		require.NoError(d.t, err)
		require.NoError(d.t, tx.Write(ctx, three()))
		writes["pending-transaction"] = func(string) error { return failed(tx.Commit(ctx)) }
	} else if several {
		writes["pending-several"] = func(s string) error {
			return failed(c.AppendStreams(ctx, []eventstore.StreamAppend{{Stream: s, Expected: eventstore.NoStream, Events: three()}}))
		}
	}
	return writes
}

// readable counts the events of the pending writes in a node's log by stream, with their links.
func (d *deposal) readable(id int, opts ...eventstore.ReadOption) map[string]int {
	events := map[string]int{}
	for e, err := range d.at(id).ReadAll(d.t.Context(), eventstore.Start, opts...) {
		require.NoError(d.t, err)
		if stream := cmp.Or(e.Link, e.Event).Stream; strings.Contains(stream, "pending") {
			events[stream]++
		}
	}
	return events
}

// depose calls test when the leader has stepped down because of the fault.
func depose(t *testing.T, version string, grpc bool, fault func(*deposal), test func(t *testing.T, d *deposal)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		dialect, err := server.ParseDialect(version)
		require.NoError(t, err)
		dialect.TLS = false
		d := &deposal{t: t, grpc: grpc}
		d.ClusterServer = eventstoretest.Cluster(t, 5, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect, Projections: true}))
		d.leader, d.follower, d.third = d.Leader(), d.Followers()[0], d.Followers()[1]
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		_, err = d.at(d.leader).AppendOne(ctx, "old-1", eventstore.NoStream, eventstore.EventData{Type: "t"})
		require.NoError(t, err)
		sub, err := subscription.Open(ctx, d.at(d.leader), subscription.Config{Stream: "pending-append"})
		require.NoError(t, err)
		running.Go(func() {
			for e, err := sub.Recv(ctx); err == nil; e, err = sub.Recv(ctx) {
				d.record(&d.delivered, e.Event.Stream)
			}
			_ = sub.Close()
		})
		writes := d.pendingWrites(version == "26.1")
		time.Sleep(2 * time.Second) // for the links of the first event
		fault(d)
		time.Sleep(2500 * time.Millisecond) // the leader steps down before these writes time out
		for stream, write := range writes {
			running.Go(func() {
				if err := write(stream); err == nil {
					d.record(&d.confirmed, stream)
				} else {
					assert.True(t, eventstore.MaybeApplied(err), "%s: %v", stream, err)
				}
			})
		}
		time.Sleep(10 * time.Second)
		synctest.Wait()
		test(t, d)
	})
}

func TestADeposedLeaderLosesOnlyWhatItsVersionLoses(t *testing.T) {
	for _, c := range []struct {
		version        string
		grpc, delivers bool
		confirmed      int
	}{
		{"3.9.4", false, true, 0},
		{"4.1", false, true, 6},
		{"5.0", false, true, 6},
		{"4.1", true, true, 0},
		{"20.10", false, false, 0},
		{"23.10", false, false, 0},
		{"26.1", true, false, 0},
	} {
		depose(t, c.version, c.grpc, func(d *deposal) { d.Partition(d.leader, d.follower) }, func(t *testing.T, d *deposal) {
			require.Len(t, d.confirmed, c.confirmed, "%+v", c)
			require.Equal(t, c.delivers, len(d.delivered) > 0, "%+v", c)
			require.Equal(t, c.delivers, len(d.readable(d.leader)) > 0, "%+v", c)
			if c.version == "26.1" {
				require.Empty(t, d.readable(d.leader, eventstore.StreamPrefix("$idx-all")))
			}
			d.Heal()
			time.Sleep(10 * time.Second)
			d.Ready()
			require.Empty(t, d.readable(d.leader), "%+v", c)
			require.Equal(t, c.delivers, len(d.RolledBack()) > 0, "%+v", c)
		})
	}
}

// If the next leader has the pending writes, each is stored as a whole, and is delivered and linked once.
func TestPendingWritesOfADeposedLeaderCanBeKept(t *testing.T) {
	for _, restart := range []bool{false, true} {
		depose(t, "23.10", false, func(d *deposal) {
			for _, id := range d.Followers()[1:] {
				d.Kill(id)
			}
		}, func(t *testing.T, d *deposal) {
			require.Empty(t, d.confirmed)
			require.Empty(t, d.readable(d.leader))
			if restart {
				d.Kill(d.leader)
				d.Kill(d.follower)
			}
			for _, id := range []int{d.leader, d.follower, d.third} { // all three others would be a majority without the writes
				d.Start(id)
			}
			time.Sleep(15 * time.Second)
			d.Ready()
			for _, id := range []int{d.leader, d.third} {
				events := d.readable(id)
				require.Equal(t, []int{3, 3, 3}, []int{events["pending-append"], events["pending-forwarded"], events["pending-transaction"]})
				require.Equal(t, 3*3+1, events["$ce-pending"], "with the link for the hard delete")
			}
			d.mu.Lock()
			defer d.mu.Unlock()
			require.True(t, restart || len(d.delivered) == 3, "delivered: %v", d.delivered)
			require.Empty(t, d.RolledBack())
		})
	}
}
