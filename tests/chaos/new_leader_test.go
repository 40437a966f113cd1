package chaos_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// elections is a cluster of three nodes with the protocol that its clients use.
type elections struct {
	*eventstoretest.ClusterServer
	overGRPC, hasSeveral bool
	latency              time.Duration // of replies to new clients
}

// withElections runs a test in virtual time for the servers whose new leaders serve reads early.
func withElections(t *testing.T, test func(t *testing.T, e elections)) {
	t.Helper()
	for _, s := range []struct {
		name                 string
		dialect              server.Dialect
		overGRPC, hasSeveral bool
		hasTLS               bool
	}{
		{"23.10,tcp", server.Dialect2310(), false, false, false},
		{"26.1,grpc", server.Dialect261(), true, true, false},
		{"23.10,tcp,tls", server.Dialect2310(), false, false, true},
		{"26.1,grpc,tls", server.Dialect261(), true, true, true},
	} {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Second) }) // until no farConn sleeps any more
				s.dialect.TLS = s.hasTLS
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: s.dialect}))
				test(t, elections{ClusterServer: nodes, overGRPC: s.overGRPC, hasSeveral: s.hasSeveral})
			})
		})
	}
}

// eagerClient returns a client that retries so often that it reaches a new leader before that is ready.
func (e elections) eagerClient(t *testing.T, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	url := e.URL()
	if e.overGRPC {
		url = e.GRPCURL()
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := e.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return farConn{c, e.latency}, nil
	}
	eager := eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(20 * time.Millisecond) })
	c, err := eventstore.Connect(t.Context(), url, append(opts, eager, eventstore.WithDialer(dial))...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// farConn delays what it reads.
type farConn struct {
	net.Conn
	latency time.Duration
}

func (c farConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(c.latency)
	return n, err
}

// loseLeader kills the leader before the other nodes have learned that its last write is committed.
func (e elections) loseLeader() (id int) {
	id = e.Leader()
	e.Partition(id)
	e.Kill(id)
	time.Sleep(10 * time.Millisecond) // its last messages are lost
	e.Heal()
	return id
}

type noted struct{ Text string }

// writers returns each way to store a string in two streams, or twice in one.
func (e elections) writers(c, anyNode *eventstore.Client) []func(ctx context.Context, stream, text string) error {
	event := func(text string) []eventstore.EventData {
		return []eventstore.EventData{eventstore.JSONEvent("noted", noted{text})}
	}
	one := func(c *eventstore.Client) func(ctx context.Context, stream, text string) error {
		return func(ctx context.Context, stream, text string) error {
			_, err := c.Append(ctx, stream, eventstore.Any, append(event(text+"a"), event(text+"b")...))
			return err
		}
	}
	batched := func(ctx context.Context, _, text string) error {
		first := c.AppendAsync(ctx, "note-shared", eventstore.Any, event(text+"a"))
		if _, err := c.Append(ctx, "note-shared", eventstore.Any, event(text+"b")); err != nil {
			return err
		}
		_, err := first.Wait(ctx)
		return err
	}
	all := []func(ctx context.Context, stream, text string) error{one(c), one(anyNode), batched}
	if !e.hasSeveral {
		return all
	}
	several := func(ctx context.Context, stream, text string) error {
		_, err := c.AppendStreams(ctx, []eventstore.StreamAppend{
			{Stream: stream, Expected: eventstore.Any, Events: event(text + "a")},
			{Stream: stream + "+", Expected: eventstore.Any, Events: event(text + "b")},
		})
		return err
	}
	storage := eventsrc.On(c)
	notes := eventsrc.NewStream(storage, "note", typed.NewRegistry[noted](typed.JSON[noted]("noted")))
	counts := eventsrc.NewView(notes, eventsrc.ViewConfig[noted, int]{Evolve: func(n int, _ typed.Event[noted]) int { return n + 1 }})
	transact := func(ctx context.Context, stream, text string) error {
		_, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
			counts.Emit(tx, stream+"a", noted{text + "a"})
			counts.Emit(tx, stream+"b", noted{text + "b"})
			return nil
		}, eventsrc.RequestID(text))
		return err
	}
	return append(all, several, transact)
}

// Writers of each kind are at work while the leader resigns or is killed. All of their calls succeed.
func TestEachEventIsStoredOnceAcrossFailovers(t *testing.T) {
	const rounds, writers, calls = 3, 10, 4
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withElections(t, func(t *testing.T, e elections) {
				random := rand.New(rand.NewPCG(seed, 0))
				e.latency = 10 * time.Millisecond // a node can become ready between a search and the append that follows it
				c := e.eagerClient(t)
				kinds := e.writers(c, e.eagerClient(t, eventstore.WithPreference(cluster.Follower)))
				want := make(map[string]int)
				for round := range rounds {
					var group sync.WaitGroup
					for w := range writers {
						texts, after := make([]string, calls), time.Duration(random.IntN(12_000))*time.Microsecond
						for i := range texts {
							texts[i] = fmt.Sprintf("%d.%d.%d", round, w, i)
							want[texts[i]+"a"], want[texts[i]+"b"] = 1, 1
						}
						group.Go(func() {
							time.Sleep(after)
							for _, text := range texts {
								assert.NoError(t, kinds[w%len(kinds)](t.Context(), fmt.Sprint("note-", w), text))
							}
						})
					}
					time.Sleep(time.Duration(12_000+random.IntN(30_000)) * time.Microsecond)
					if random.IntN(3) == 0 {
						e.Elect(e.Followers()[random.IntN(2)])
						group.Wait()
						continue
					}
					killed := e.Leader()
					e.Kill(killed)
					group.Wait()
					e.Start(killed)
					e.Ready()
				}
				stored := make(map[string]int)
				for r, err := range c.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks()) {
					require.NoError(t, err)
					if r.Event.Type == "noted" {
						var n noted
						require.NoError(t, json.Unmarshal(r.Event.Data, &n))
						stored[n.Text]++
					}
				}
				require.Equal(t, want, stored)
			})
		})
	}
}

// A client that may write sees its own last write at the next leader. All that is concluded from a read relies on this:
// that a key, a receipt or a checkpoint is missing, or that a stream ends with an event.
func TestAReadAtANewLeaderShowsTheLastWrite(t *testing.T) {
	withElections(t, func(t *testing.T, e elections) {
		c := e.eagerClient(t)
		for round := range testenv.ByLane(1, 3) {
			w, err := c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "t"})
			require.NoError(t, err)
			killed := e.loseLeader()
			var reads sync.WaitGroup
			for _, read := range []func() (int64, error){
				func() (int64, error) {
					page, err := c.ReadPage(t.Context(), "s", eventstore.Start, 10)
					return page.Last, err
				},
				func() (int64, error) {
					last, err := c.LastEvent(t.Context(), "s")
					if err != nil {
						return 0, err
					}
					return last.Event.Number, nil
				},
			} {
				reads.Go(func() {
					last, err := read()
					if assert.NoError(t, err) {
						assert.EqualValues(t, w.Last, last, "round %d", round)
					}
				})
			}
			reads.Wait()
			e.Start(killed)
			e.Ready()
		}
	})
}

// Readers that may not write get their replies, and those may come from a new leader that is not ready.
func TestAReaderThatMayNotWriteFindsANewLeader(t *testing.T) {
	withElections(t, func(t *testing.T, e elections) {
		c := e.eagerClient(t)
		_, err := c.SetMetadata(t.Context(), "s", eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Write: []string{"$admins"}}})
		require.NoError(t, err)
		_, err = c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "t"})
		require.NoError(t, err)
		readers := []*eventstore.Client{
			e.eagerClient(t, eventstore.WithReadOnly()), e.eagerClient(t, eventstore.WithCredentials("ops", "changeit")),
		}
		e.Elect(e.Followers()[0])
		for _, reader := range readers {
			require.Equal(t, []string{"t"}, storedTypes(t, reader, "s"))
		}
	})
}
