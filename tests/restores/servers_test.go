package restores

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// All servers have these addresses, each in a network of its own.
const (
	tcpAddress  = "127.0.0.1:1113"
	httpAddress = "127.0.0.1:2113"
	tcpTarget   = "tcp://admin:changeit@" + tcpAddress
	grpcTarget  = "kurrentdb://admin:changeit@" + httpAddress + "?tls=false"
)

// The parts of a history. They have the same length, so that two histories can have the same positions.
const (
	backupPart = "both"
	lostPart   = "lost"
	newPart    = "next"
	laterPart  = "late"
)

// note is an event of the stream. Its label has its part and its number, as in "lost:12 ".
type note struct{ Label, Padding string }

var notes = typed.NewRegistry[note](typed.JSON[note]("noted"))

// node is a server with a client that always reaches it.
type node struct {
	plan    *plan
	network *memnet.Network
	server  *server.Server
	direct  *eventstore.Client
	labels  []string               // of the stream
	part    atomic.Pointer[string] // that is being written
	ids     atomic.Int64           // how many IDs the server has made
}

func startNode(t *testing.T, p *plan) *node {
	t.Helper()
	dialect, err := server.ParseDialect(p.Dialect)
	require.NoError(t, err)
	dialect.TLS = false
	n := &node{plan: p, network: memnet.New()}
	part := backupPart
	n.part.Store(&part)
	n.server, err = server.Start(server.Config{
		TCP: tcpAddress, HTTP: httpAddress, Listen: n.network.Listen, Dialect: dialect, Projections: p.Source == fromLinks,
		Logger: slog.Default(), NewID: func() uuid.UUID { return n.id("server", int(n.ids.Add(1))) },
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, n.server.Close()) })
	n.direct = connect(t, tcpTarget, n.network.Dial)
	return n
}

func connect(t *testing.T, target string, dial func(context.Context, string, string) (net.Conn, error)) *eventstore.Client {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(dial))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	return c
}

// id returns the ID of an event. The two servers have the same IDs only in the backup.
func (n *node) id(writer string, number int) uuid.UUID {
	part := *n.part.Load()
	if n.plan.ReusesIDs && part == newPart {
		part = lostPart
	}
	return uuid.NewSHA1(uuid.Nil, fmt.Appendf(nil, "%s %s %d", part, writer, number))
}

// write appends events to the stream, with events of another category between and after them.
func (n *node) write(ctx context.Context, part string, count, padding int) error {
	n.part.Store(&part)
	for left := count; left > 0; {
		batch := make([]eventstore.EventData, min(left, 1+(n.plan.Backup+n.plan.Lost)/8))
		for i := range batch {
			label := fmt.Sprintf("%s:%d ", part, len(n.labels))
			batch[i] = notes.Encode(note{label, strings.Repeat("x", padding)})[0]
			batch[i].ID = n.id(stream, len(n.labels))
			n.labels = append(n.labels, label)
		}
		left -= len(batch)
		_, err := n.direct.Append(ctx, stream, eventstore.Any, batch)
		if err != nil {
			return err
		}
		isOnlyLostEvent := part == lostPart && n.plan.Lost == 1 // it must be the last record of the log
		if !isOnlyLostEvent {
			other := eventstore.EventData{ID: n.id("other", len(n.labels)), Type: "other"}
			_, err = n.direct.AppendOne(ctx, "other-1", eventstore.Any, other)
		}
		if err != nil {
			return err
		}
		time.Sleep(time.Microsecond) // the projections and indexes catch up
	}
	return nil
}
