package examples_test

import (
	"context"
	"crypto/rand"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
)

// The code of how-to/test-in-docker.md.

// connect returns a client of the server in TEST_EVENTSTORE_URL, or of an embedded one if the variable is empty.
func connect(t *testing.T) *eventstore.Client {
	t.Helper()
	external := eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL"))
	return eventstoretest.Run(t, eventstoretest.Dev(), external).Client(t)
}

// unique returns a name that no other test and no earlier run has used. It adds no hyphen.
func unique(prefix string) string { return prefix + rand.Text() }

func place(t *testing.T, client *eventstore.Client, stream string) {
	t.Helper()
	_, err := client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	require.NoError(t, err)
}

func TestTheDockerPageShowsTheComposeFile(t *testing.T) {
	require.Contains(t, page(t, "how-to/test-in-docker.md"), "```yaml\n"+page(t, "examples/compose.yaml")+"```\n")
}

func TestAnOrderIsPlacedOnlyOnce(t *testing.T) {
	external := eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL"))
	client := eventstoretest.Run(t, eventstoretest.Dev(), external).Client(t)
	stream := "order-" + rand.Text() // the server keeps the events of earlier runs

	_, err := client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	require.NoError(t, err)

	_, err = client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
}

func TestTheListenerCountsOrders(t *testing.T) {
	t.Parallel()
	external := eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL"))
	client := eventstoretest.Run(t, eventstoretest.Dev(), external).Client(t)
	category := "order" + rand.Text() // without a hyphen

	for _, key := range []string{"1", "2"} {
		_, err := client.AppendOne(t.Context(), category+"-"+key, eventstore.NoStream, eventstore.JSONEvent("placed", nil))
		require.NoError(t, err)
	}

	var orders atomic.Int32
	l, err := listener.New(client, listener.Config{
		Name:   "counter" + rand.Text(),
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category(category),
		Store:  listener.StreamStore(client, "checkpoint-"),
	}, func(context.Context, eventstore.ResolvedEvent) error {
		orders.Add(1)
		return nil
	})
	require.NoError(t, err)

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, l.Run(ctx)) })
	defer running.Wait()
	defer stop()

	require.NoError(t, l.CatchUp(ctx))
	require.EqualValues(t, 2, orders.Load())
}

func TestTheWorkerGetsAnOrder(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, category := connect(t), unique("order")
	place(t, client, category+"-1")

	group := persistent.Config{Stream: "$ce-" + category, Group: "mail"}
	sub, err := persistent.CreateAndJoin(ctx, client, group, persistent.DefaultSettings())
	require.NoError(t, err)
	defer sub.Close()

	var mailed string
	err = sub.RunEvents(ctx, 1, func(_ context.Context, e eventstore.ResolvedEvent) error {
		mailed = e.Event.Stream
		cancel() // ends RunEvents
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, category+"-1", mailed)
}
