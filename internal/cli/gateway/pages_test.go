package gateway

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// dialServer connects to the TCP port of the server.
func (w *world) dialServer(login string) *client {
	nc, err := w.network.Dial(w.Context(), "tcp", strings.TrimPrefix(w.server.URL(), "tcp://"))
	require.NoError(w, err)
	w.Cleanup(func() { _ = nc.Close() })
	return &client{w: w, Conn: nc, frames: messages.NewReader(nc, 0), login: login}
}

// fill appends events of a size to a stream over TCP.
func (w *world) fill(stream string, count, size int) {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{Type: fmt.Sprint("t", i%3), Data: make([]byte, size)}
	}
	for len(events) > 0 {
		n := min(len(events), 1+900_000/(size+100))
		_, err := w.direct().Append(w.Context(), stream, eventstore.Any, events[:n])
		require.NoError(w, err)
		events = events[n:]
	}
}

func (w *world) setMetadata(stream, metadata string) {
	_, err := w.direct().SetRawMetadata(w.Context(), stream, eventstore.Any, []byte(metadata))
	require.NoError(w, err)
}

// scavenge removes the events of a stream before a number, and leaves no metadata that would explain the gap.
func (w *world) scavenge(stream string, before int) {
	w.setMetadata(stream, fmt.Sprintf(`{"$tb":%d}`, before))
	_, err := w.direct().Scavenge(w.Context())
	require.NoError(w, err)
	synctest.Wait()
	w.setMetadata(stream, `{}`)
	page, err := w.direct().ReadPage(w.Context(), stream, eventstore.Start, 4096)
	require.NoError(w, err)
	require.EqualValues(w, before, page.Events[0].Event.Number)
}

// slowConn delivers 1 KiB each 100 ms.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 1<<10)])
	time.Sleep(100 * time.Millisecond)
	return n, err
}

// inSlowWorld is inWorld with a server whose replies reach the gateway slowly.
func inSlowWorld(t *testing.T, test func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer()
		w.startSlowGateway(w.network.Dial)
		test(w)
	})
}

// startSlowGateway starts a gateway that reads slowly from the connections of dial.
func (w *world) startSlowGateway(dial func(ctx context.Context, network, addr string) (net.Conn, error)) {
	w.Cleanup(func() { time.Sleep(time.Second) }) // for the last Read
	w.startGateway(Config{
		Target: "kurrentdb://127.0.0.1:2113?tls=false&keepAliveInterval=-1",
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			nc, err := dial(ctx, network, addr)
			return slowConn{nc}, err
		},
	})
}

// writeAllKindsOfStreams returns the names of the streams. Each has fewer than 60 events.
func (w *world) writeAllKindsOfStreams() []string {
	ctx, direct := w.Context(), w.direct()
	for stream, count := range map[string]int{"max-age": 5, "far-max-age": 50, "expired": 10} {
		w.fill(stream, count, 1)
	}
	w.expire()
	streams := []string{"missing", "links", "transaction", "$$tb", "$$plain", "$$soft", "$$hard", "$$missing"}
	expires := fmt.Sprintf(`{"$maxAge":%d}`, maxAge/time.Second)
	for _, s := range []struct {
		name     string
		events   int
		metadata string
	}{
		{"plain", 10, ""},
		{"long", 59, ""},
		{"tb", 10, `{"$tb":4}`},
		{"far-tb", 55, `{"$tb":50}`},
		{"truncated", 10, `{"$tb":10}`},
		{"tb-after-end", 10, `{"$tb":50}`},
		{"max-count", 10, `{"$maxCount":3}`},
		{"max-age", 5, expires},
		{"far-max-age", 5, expires},
		{"expired", 0, expires},
		{"only-metadata", 0, `{"$maxCount":3}`},
		{"soft", 3, ""},
		{"hard", 3, ""},
		{"recreated", 4, ""},
	} {
		if w.fill(s.name, s.events, 1); s.metadata != "" {
			w.setMetadata(s.name, s.metadata)
		}
		streams = append(streams, s.name)
	}
	for _, stream := range []string{"soft", "recreated"} {
		_, err := direct.Delete(ctx, stream, eventstore.Any)
		require.NoError(w, err)
	}
	_, err := direct.HardDelete(ctx, "hard", eventstore.Any)
	require.NoError(w, err)
	w.fill("recreated", 3, 1)
	tx, err := direct.StartTransaction(ctx, "transaction", eventstore.Any)
	require.NoError(w, err)
	require.NoError(w, tx.Write(ctx, []eventstore.EventData{{Type: "t1"}, {Type: "t2"}, {Type: "t1"}}))
	_, err = tx.Commit(ctx)
	require.NoError(w, err)
	for _, target := range []string{"0@plain", "0@tb", "5@tb", "0@hard", "0@soft", "7@missing"} {
		_, err = direct.AppendOne(ctx, "links", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte(target)})
		require.NoError(w, err)
	}
	return streams
}

// comparison sends each read over TCP and through the gateway.
type comparison struct {
	*world
	gateway, server *client
	dialled         time.Time // of server
}

func (w *world) compare(login string) *comparison {
	return &comparison{world: w, gateway: w.dial(login).identified()}
}

// tcp returns a connection to the server. Nobody answers its heartbeats while the gateway is slow, so it is a new one then.
func (c *comparison) tcp() *client {
	if time.Since(c.dialled) > time.Second {
		if c.server != nil {
			_ = c.server.Close()
		}
		c.server, c.dialled = c.dialServer(c.gateway.login).identified(), time.Now()
	}
	return c.server
}

func (c *client) identified() *client {
	c.expect(c.send(messages.Of(messages.IdentifyClient, &pb.IdentifyClient{Version: proto.Int32(1)})), messages.ClientIdentified, nil)
	return c
}

// ask decodes a reply. A server from 21.10 on leaves out the fields that are zero, so ask does that for each reply.
func (c *client) ask(r messages.Request, reply proto.Message) {
	c.w.Helper()
	command := r.Command() + 1
	if r.Command() == messages.FilteredReadAllEventsBackward {
		command = messages.FilteredReadAllEventsBackwardCompleted
	}
	c.expect(c.send(r), command, reply)
	clearZeros(reply.ProtoReflect())
}

func clearZeros(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.IsList():
			for i := range v.List().Len() {
				clearZeros(v.List().Get(i).Message())
			}
		case field.Kind() == protoreflect.MessageKind:
			clearZeros(v.Message())
		case v.Equal(field.Default()), field.Kind() == protoreflect.BytesKind && len(v.Bytes()) == 0:
			m.Clear(field)
		}
		return true
	})
}

func (c *comparison) same(request any, want, got proto.Message) {
	c.Helper()
	if !proto.Equal(want, got) {
		require.Fail(c, "the replies differ", "request: %+v\nTCP:     %.1500v\ngateway: %.1500v", request, want, got)
	}
}

// stream compares all fields but the last commit position, which gRPC does not have.
func (c *comparison) stream(m *messages.StreamRead) *pb.ReadStreamEventsCompleted {
	c.Helper()
	want, got := new(pb.ReadStreamEventsCompleted), new(pb.ReadStreamEventsCompleted)
	c.tcp().ask(m, want)
	c.gateway.ask(m, got)
	want.LastCommitPosition = proto.Int64(-1)
	c.same(m, want, got)
	return got
}

func (c *comparison) event(m *messages.EventRead) {
	c.Helper()
	want, got := new(pb.ReadEventCompleted), new(pb.ReadEventCompleted)
	c.tcp().ask(m, want)
	c.gateway.ask(m, got)
	c.same(m, want, got)
}

type position = [2]int64

var endOfLog = position{-1, -1}

// allRead is a read of $all without its start.
type allRead struct {
	backward, resolve bool
	count, window     int32
	filter            *pb.Filter
}

// all returns a page without its positions, and these.
func (c *client) all(r allRead, from position) (page *pb.FilteredReadAllEventsCompleted, start, next position) {
	c.w.Helper()
	page = new(pb.FilteredReadAllEventsCompleted)
	if r.filter == nil {
		var m pb.ReadAllEventsCompleted
		c.ask(&messages.AllRead{Commit: from[0], Prepare: from[1], Count: r.count, Backward: r.backward, ResolveLinks: r.resolve}, &m)
		page.Events, page.Error, page.Result = m.GetEvents(), m.Error, pb.FilteredReadAllEventsCompleted_FilteredReadAllResult(m.GetResult()).Enum()
		return page, position{m.GetCommitPosition(), m.GetPreparePosition()}, position{m.GetNextCommitPosition(), m.GetNextPreparePosition()}
	}
	command := messages.FilteredReadAllEventsForward
	if r.backward {
		command = messages.FilteredReadAllEventsBackward
	}
	c.ask(messages.Of(command, &pb.FilteredReadAllEvents{
		CommitPosition: &from[0], PreparePosition: &from[1], MaxCount: &r.count, MaxSearchWindow: &r.window,
		ResolveLinkTos: &r.resolve, RequireLeader: new(false), Filter: r.filter,
	}), page)
	start, next = position{page.GetCommitPosition(), page.GetPreparePosition()}, position{page.GetNextCommitPosition(), page.GetNextPreparePosition()}
	page.CommitPosition, page.PreparePosition, page.NextCommitPosition, page.NextPreparePosition = nil, nil, nil, nil
	return page, start, next
}

// all compares a page. gRPC does not say where a record ends, so each side has its own positions for these boundaries.
// They must lead to the same events in both directions. all returns the next positions.
func (c *comparison) all(r allRead, from [2]position) (next [2]position, events int) {
	c.Helper()
	var start [2]position
	var want, got *pb.FilteredReadAllEventsCompleted
	want, start[0], next[0] = c.tcp().all(r, from[0])
	got, start[1], next[1] = c.gateway.all(r, from[1])
	c.same([]any{r, from}, want, got)
	events = len(got.GetEvents())
	if got.GetResult() != 0 {
		require.Equal(c, start[0], start[1])
		require.Equal(c, next[0], next[1])
		return next, events
	}
	positions := [][2]position{next}
	if from[1] == endOfLog {
		require.Positive(c, start[1][1])
		positions = append(positions, start)
	} else {
		require.Equal(c, from[1], start[1])
	}
	for _, at := range positions {
		for _, backward := range []bool{false, true} {
			if inTransaction := at[0][1] != 0 && at[0][0] != at[0][1]; inTransaction && backward != r.backward {
				continue // see "A position inside a transaction" in docs/maintainers/grpc.md
			}
			want, _, _ = c.tcp().all(allRead{backward: backward, count: 2}, at[0])
			got, _, _ = c.gateway.all(allRead{backward: backward, count: 2}, at[1])
			c.same([]any{"after", r, from, "from", at, backward}, want, got)
		}
	}
	return next, events
}

func filterOf(context pb.Filter_FilterContext, kind pb.Filter_FilterType, data ...string) *pb.Filter {
	return &pb.Filter{Context: &context, Type: &kind, Data: data}
}

// The gateway replies as a TCP server does. In particular, a page is never short without an error.
func TestRepliesAreThoseOfTCP(t *testing.T) {
	t.Parallel()
	for name, in := range map[string]func(*testing.T, func(*world)){
		"fast server": func(t *testing.T, test func(*world)) { t.Helper(); inWorld(t, Config{}, test) },
		"slow server": inSlowWorld,
	} {
		t.Run(name, func(t *testing.T) {
			if name == "slow server" {
				testenv.FullLaneOnly(t)
			}
			in(t, func(w *world) {
				streams := w.writeAllKindsOfStreams()
				c := w.compare(admin)
				c.compareStreams(streams)
				c.compareAll()
				c.compareWithRecordings()
				w.fill("scavenged", 55, 1)
				w.scavenge("scavenged", 50)
				c.compareStreams([]string{"scavenged"})
				c = w.compare("")
				c.stream(&messages.StreamRead{Stream: "$users", Count: 1})
				c.event(&messages.EventRead{Stream: "$users"})
				c.all(allRead{count: 1}, [2]position{})
			})
		})
	}
}

func (c *comparison) compareStreams(streams []string) {
	starts := testenv.ByLane([]int64{-1, 0, 9, 54}, []int64{-1, 0, 1, 3, 4, 5, 6, 7, 9, 10, 11, 12, 20, 49, 50, 54, 70, math.MaxInt64})
	counts := testenv.ByLane([]int32{1, 5, 4096}, []int32{-1, 0, 1, 2, 3, 4, 5, 6, 10, 32, 33, 50, 51, 4096, 4097})
	for i, stream := range streams {
		for j, from := range starts {
			if testenv.ByLane((i+j)%2 == 0, false) {
				continue
			}
			c.event(&messages.EventRead{Stream: stream, Number: from, ResolveLinks: true})
			for _, count := range counts {
				c.stream(&messages.StreamRead{Stream: stream, From: from, Count: count, ResolveLinks: true})
				c.stream(&messages.StreamRead{Stream: stream, From: from, Count: count, ResolveLinks: true, Backward: true})
			}
		}
	}
	for _, count := range []int32{0, 10, 4097} {
		c.stream(&messages.StreamRead{Stream: "links", Count: count})
	}
}

// compareWithRecordings checks pages of which both sides could be wrong. The values are those of a real 23.10, from
// reads-stream.jsonl in testdata/captures/newer/eventstore-23.10.6.
func (c *comparison) compareWithRecordings() {
	const forward, backward = false, true
	for _, r := range []struct {
		stream   string
		backward bool
		from     int64
		count    int32
		events   int
		next     int64
		end      bool
	}{
		{"plain", forward, 8, 2, 2, 10, true},
		{"plain", forward, math.MaxInt64, 5, 0, 10, true},
		{"plain", backward, 9, 9, 9, 0, false},
		{"plain", backward, 12, 5, 2, 7, false},
		{"plain", backward, math.MaxInt64, 5, 0, 9, false},
		{"max-count", forward, 0, 7, 0, 7, false},
		{"max-count", forward, 0, 8, 1, 8, false},
		{"max-count", backward, -1, 2, 2, 7, false},
		{"max-count", backward, -1, 3, 3, -1, true},
		{"max-count", backward, 20, 14, 3, -1, true},
		{"tb", forward, 0, 4, 0, 4, false},
		{"tb", backward, 5, 1, 1, 4, false},
		{"tb", backward, 5, 2, 2, -1, true},
		{"truncated", forward, 0, 5, 0, 10, false},
		{"truncated", forward, 10, 5, 0, 10, true},
		{"truncated", backward, -1, 5, 0, -1, true},
		{"tb-after-end", forward, 0, 5, 0, 50, false},
		{"tb-after-end", forward, 0, 100, 0, 10, true},
		{"tb-after-end", forward, 49, 1, 0, 50, false},
		{"tb-after-end", backward, 60, 5, 0, 9, false},
		{"tb-after-end", backward, 49, 5, 0, -1, true},
	} {
		page := c.stream(&messages.StreamRead{Stream: r.stream, Backward: r.backward, From: r.from, Count: r.count})
		require.Equal(c, []any{r.events, r.next, int64(9), r.end},
			[]any{len(page.GetEvents()), page.GetNextEventNumber(), page.GetLastEventNumber(), page.GetIsEndOfStream()}, "%+v", r)
	}
}

func (c *comparison) compareAll() {
	filters := []*pb.Filter{
		nil,
		filterOf(pb.Filter_StreamId, pb.Filter_Prefix, "tb", "links"),
		filterOf(pb.Filter_EventType, pb.Filter_Regex, `^t[12]$`),
	}
	for _, filter := range filters {
		for _, r := range testenv.ByLane([]allRead{{count: 4096}, {count: 40, window: 100}}, []allRead{{count: 4096}, {count: 1, window: 3}, {count: 7}, {count: 40, window: 100}}) {
			r.filter, r.resolve = filter, r.count > 7
			for _, r.backward = range []bool{false, true} {
				var from [2]position
				if r.backward {
					from = [2]position{endOfLog, endOfLog}
				}
				total := 0
				for next, events := c.all(r, from); next != from; next, events = c.all(r, from) {
					from, total = next, total+events
				}
				require.Positive(c, total)
			}
		}
	}
	page, _, _ := c.tcp().all(allRead{count: 20, backward: true}, endOfLog)
	at := page.GetEvents()[19].GetCommitPosition()
	for _, from := range []position{{}, endOfLog, {at, at}, {at, at + 1}, {-1, 0}, {-2, -2}} {
		for _, count := range []int32{0, 2, 4097} {
			c.all(allRead{count: count}, [2]position{from, from})
			c.all(allRead{count: count, backward: true}, [2]position{from, from})
			c.all(allRead{count: count, filter: filters[2]}, [2]position{from, from})
		}
	}
}

// Only the server can apply a pattern that needs backtracking. It knows no window, so this read has none that matters.
func TestAPageWithAFilterOfTheServerIsComplete(t *testing.T) {
	t.Parallel()
	inSlowWorld(t, func(w *world) {
		w.fill("a", 600, 100)
		c := w.compare(admin)
		r := allRead{count: 300, window: 10_000, filter: filterOf(pb.Filter_EventType, pb.Filter_Regex, `^(?!t0|\$)`)}
		_, events := c.all(r, [2]position{})
		require.Equal(t, 300, events)
		r.backward = true
		_, events = c.all(r, [2]position{endOfLog, endOfLog})
		require.Equal(t, 300, events)
	})
}
