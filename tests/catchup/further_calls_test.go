package catchup

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/server"
)

// A long read needs several gRPC calls, and a proxy can send each of them to another server without a sign.

// More than the first call of a read returns.
const longStream = 900

func idOf(text string) uuid.UUID { return uuid.NewSHA1(uuid.Nil, []byte(text)) }

// writeHistory writes the events of stream. The first ones have the type "shared", and the same IDs on each server.
func (w *world) writeHistory(t *testing.T, shared int, laterType string) {
	t.Helper()
	history := make([]es.EventData, longStream)
	for n := range history {
		eventType := laterType
		if n < shared {
			eventType = "shared"
		}
		history[n] = es.EventData{ID: idOf(fmt.Sprint(eventType, n)), Type: eventType}
	}
	_, err := w.writer.Append(t.Context(), stream, es.NoStream, history)
	require.NoError(t, err)
}

// writeLinks links to each event of stream. As in a program that repeats its appends, the IDs follow from the data.
func (w *world) writeLinks(t *testing.T, to string) {
	t.Helper()
	links := make([]es.EventData, longStream)
	for n := range links {
		target := fmt.Sprintf("%d@%s", n, stream)
		links[n] = es.EventData{ID: idOf(target), Type: "$>", Data: []byte(target)}
	}
	_, err := w.writer.Append(t.Context(), to, es.NoStream, links)
	require.NoError(t, err)
}

// typesOf returns the types of the events of stream, without repetitions. It calls afterFirst after the first event.
func typesOf(read events, afterFirst func()) (types []string, err error) {
	for e, err := range read {
		if err != nil {
			return slices.Compact(types), err
		}
		if e.Event.Stream != stream {
			continue
		}
		types = append(types, e.Event.Type)
		if len(types) == 1 {
			afterFirst()
		}
	}
	return slices.Compact(types), nil
}

func TestAFurtherCallOnARestoredServerEndsTheRead(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		restored := newWorld(t, w.network, server.Dialect261())
		w.writeHistory(t, 300, "lost")
		restored.writeHistory(t, 300, "later")
		w.writeLinks(t, "links")
		restored.writeLinks(t, "links")
		for _, source := range []string{stream, es.AllStreams, "links"} {
			c, p := w.behindProxy(t)
			types, err := typesOf(c.ReadStream(t.Context(), source, es.Start, es.PageSize(400)), func() {
				p.Route(restored.httpAddr())
			})
			require.ErrorIs(t, err, es.ErrHistoryChanged, source)
			require.Equal(t, []string{"shared", "lost"}, types, source)
		}
	})
}

// While the call hangs in the proxy, the first server still answers. So a probe beside the call would prove nothing.
func TestACallThatAProxyRepeatsElsewhereEndsTheRead(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		restored := newWorld(t, w.network, server.Dialect261())
		w.writeHistory(t, 0, "lost")
		restored.writeHistory(t, 0, "later")
		c, p := w.behindProxy(t)
		var reads atomic.Int64
		p.OnCall(func(call *grpcproxy.Call) {
			if call.Method == "Streams/Read" && reads.Add(1) == 2 {
				time.Sleep(50 * time.Millisecond)
				p.Route(restored.httpAddr())
			}
		})
		types, err := typesOf(c.ReadStream(t.Context(), stream, es.Start), func() {})
		require.ErrorIs(t, err, es.ErrHistoryChanged)
		require.Equal(t, []string{"lost"}, types)
	})
}

// The call begins one event early. If that event has gone, the first one that arrives belongs to the page.
func TestEventsThatGoBetweenTwoCallsCostNoOthers(t *testing.T) {
	const pageSize, total = 10, 60
	for _, gone := range []int64{pageSize - 1, pageSize, 2*pageSize + 1} {
		inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
			w.write(t, stream, total, 1)
			var got []int64
			for e, err := range w.far(t, w.grpc()).ReadStream(t.Context(), stream, es.Start, es.PageSize(pageSize)) {
				require.NoError(t, err)
				got = append(got, e.Event.Number)
				if len(got) == 1 {
					_, err := w.writer.SetMetadata(t.Context(), stream, es.Any, es.StreamMetadata{TruncateBefore: gone})
					require.NoError(t, err)
				}
			}
			var want []int64
			for n := range int64(total) {
				if n < pageSize || n >= gone {
					want = append(want, n)
				}
			}
			require.Equal(t, want, got, "%d events have gone", gone)
		})
	}
}
