package listener_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// A listener on $all changes its protocol at each start. It stops inside an append, inside a transaction, at the end of
// the log, and after events that its filter leaves out. It must handle each event once.
func TestACheckpointContinuesOverTheOtherProtocol(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "")
	for version, dialect := range map[string]server.Dialect{"23.10": server.Dialect2310(), "26.1": server.Dialect261()} {
		for kind, filter := range map[string]eventstore.Filter{"all": {}, "filtered": eventstore.StreamPrefix("order")} {
			for first, protocol := range []string{"TCP", "gRPC"} {
				t.Run(fmt.Sprintf("%s %s, %s first", version, kind, protocol), func(t *testing.T) {
					if (version == "26.1") != (protocol == "gRPC") {
						testenv.FullLaneOnly(t)
					}
					synctest.Test(t, func(t *testing.T) { changeProtocols(t, dialect, filter, first) })
				})
			}
		}
	}
}

func changeProtocols(t *testing.T, dialect server.Dialect, filter eventstore.Filter, iteration int) {
	t.Helper()
	dialect.TLS = false
	srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
	overGRPC, err := eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	defer func() { require.NoError(t, overGRPC.Close()) }()
	clients, store := []*eventstore.Client{srv.Client(t), overGRPC}, listener.MemoryStore()
	var written, handled []string
	three := func() (events []eventstore.EventData) {
		for range 3 {
			written = append(written, fmt.Sprint("e", len(written)))
			events = append(events, eventstore.EventData{Type: written[len(written)-1]})
		}
		return events
	}
	// follow runs the listener until it has handled so many more events, or until it has nothing to do.
	follow := func(most int) {
		t.Helper()
		var l *listener.Listener
		cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: filter, Store: store, PageSize: 2}
		l, err := listener.New(clients[iteration%2], cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Stream == "order" {
				handled = append(handled, e.Event.Type)
				if most--; most == 0 {
					l.Stop()
				}
			}
			return nil
		})
		require.NoError(t, err)
		iteration++
		ended := make(chan error)
		go func() { ended <- l.Run(t.Context()) }()
		time.Sleep(time.Minute)
		l.Stop()
		require.NoError(t, <-ended)
	}
	for round := range 4 {
		_, err := clients[0].Append(t.Context(), "order", eventstore.Any, three())
		require.NoError(t, err)
		tx, err := clients[0].StartTransaction(t.Context(), "order", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(t.Context(), three()))
		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		if round >= 2 {
			_, err = clients[0].Append(t.Context(), "other", eventstore.Any, []eventstore.EventData{{Type: "a"}, {Type: "b"}, {Type: "c"}})
			require.NoError(t, err)
		}
		for _, most := range []int{1, 2, 1, 1, 100} { // an odd number of runs, so that the next round begins with the other protocol
			follow(most)
		}
		require.Equal(t, written, handled)
	}
}
