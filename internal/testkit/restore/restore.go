// Package restore simulates the restore of a backup, in virtual time and over both protocols.
package restore

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// Node is a server with a client that always reaches it.
type Node struct {
	*eventstoretest.Server
	Direct *eventstore.Client
}

// Pair is two servers. Client reaches Original until Restore is called, and then Backup. Events that a test writes to both
// are those that the backup has.
type Pair struct {
	Original, Backup Node
	Client           *eventstore.Client
	isRestored       atomic.Bool
}

// Run runs a test with a new pair in a bubble.
func Run(t *testing.T, test func(*testing.T, *Pair), opts ...eventstoretest.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := new(Pair)
		for _, n := range []*Node{&p.Original, &p.Backup} {
			n.Server = eventstoretest.Run(t, append([]eventstoretest.Option{eventstoretest.InMemory()}, opts...)...)
			n.Direct = n.Client(t)
		}
		p.Client = p.Original.Client(t, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if p.isRestored.Load() {
				return p.Backup.Dial(ctx, network, addr)
			}
			return p.Original.Dial(ctx, network, addr)
		}))
		test(t, p)
	})
}

// Restore ends the connection of Client, which then connects to Backup.
func (p *Pair) Restore() {
	p.isRestored.Store(true)
	p.Original.Cut()
}

// Write writes events to both servers.
func (p *Pair) Write(t *testing.T, stream string, data ...string) {
	t.Helper()
	p.Original.Write(t, stream, data...)
	p.Backup.Write(t, stream, data...)
}

// Write writes an event for each string, whose id depends on the stream and the string. Strings of the same length give records of
// the same size, so that two histories can have the same positions. It waits for the projections.
func (n Node) Write(t *testing.T, stream string, data ...string) {
	t.Helper()
	for _, text := range data {
		id := uuid.NewSHA1(uuid.Nil, []byte(stream+text))
		_, err := n.Direct.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{ID: id, Type: "written", Data: []byte(text)})
		require.NoError(t, err)
		synctest.Wait()
	}
}

// BeginEpoch writes a record that reads skip, like the one with which a server begins after a restore or an election. It makes
// an append without events for that, because the server of a node cannot be restarted.
func (n Node) BeginEpoch(t *testing.T) {
	t.Helper()
	_, err := n.Direct.Append(t.Context(), "epoch", eventstore.Any, nil)
	require.NoError(t, err)
}

// Texts returns n different strings for Write that begin with prefix and are of one length.
func Texts(prefix string, n int) []string {
	texts := make([]string, n)
	for i := range texts {
		texts[i] = fmt.Sprintf("%s%04d", prefix, i)
	}
	return texts
}
