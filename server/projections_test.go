package server

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// runProjected is run with projections.
func runProjected(tb testing.TB) *node {
	tb.Helper()
	network := memnet.New()
	s, err := Start(Config{Listen: network.Listen, Projections: true, DB: dbDir(tb)})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, s.Close()) })
	return &node{Server: s, network: network}
}

// indexed is an event of an index stream in a form for tables.
type indexed struct{ typ, data, metadata string }

// everything returns all records of the log.
func (n *node) everything(tb testing.TB) []store.Record {
	tb.Helper()
	var records []store.Record
	require.NoError(tb, n.core.Store.Log(store.Position{}, n.core.Store.Tip().Commit, func(r *store.Record) bool {
		records = append(records, *r)
		return true
	}))
	return records
}

func decoded(tb testing.TB, r *store.Record) messages.EventRecord {
	tb.Helper()
	var e messages.EventRecord
	require.NoError(tb, e.Decode(r.Encoded, nil))
	return e
}

// isIndex reports whether a stream is an index stream.
func isIndex(stream string) bool {
	return stream == "$streams" || strings.HasPrefix(stream, "$ce-") || strings.HasPrefix(stream, "$category-") ||
		strings.HasPrefix(stream, "$et-") || strings.HasPrefix(stream, "$bc-")
}

// indexes waits for the projections and returns the index streams.
func (n *node) indexes(tb testing.TB) map[string][]indexed {
	tb.Helper()
	require.NoError(tb, n.WaitForProjections(tb.Context()))
	return n.readIndexes(tb)
}

func (n *node) readIndexes(tb testing.TB) map[string][]indexed {
	tb.Helper()
	streams := map[string][]indexed{}
	for _, r := range n.everything(tb) {
		if isIndex(r.Stream) {
			e := decoded(tb, &r)
			require.EqualValues(tb, len(streams[r.Stream]), e.Number, r.Stream)
			streams[r.Stream] = append(streams[r.Stream], indexed{e.Type, string(e.Data), string(e.Metadata)})
		}
	}
	return streams
}

// admin appends events as the administrator.
func (p *peer) admin(stream string, events ...messages.NewEvent) messages.AppendCompleted {
	p.t.Helper()
	a := p.call(&messages.Append{Stream: stream, Expected: core.ExpectAny, Events: events}, "admin", "changeit")
	require.Equal(p.t, messages.WriteEventsCompleted, a.command, "%s", a.body)
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(a.body))
	require.Equal(p.t, messages.Success, m.Result, m.Message)
	return m
}

func event(typ, data, metadata string) messages.NewEvent {
	return messages.NewEvent{ID: uuid.New(), Type: typ, ContentType: 1, Data: []byte(data), Metadata: []byte(metadata)}
}

func linkTo(target string) messages.NewEvent {
	return messages.NewEvent{ID: uuid.New(), Type: "$>", Data: []byte(target)}
}

// data returns the data of the events of an index stream.
func data(of []indexed) (data []string) {
	for _, e := range of {
		data = append(data, e.data)
	}
	return data
}

// TestLinksByCorrelation checks the links of dialects that have $by_correlation_id. The recordings have them for one
// event only.
func TestLinksByCorrelation(t *testing.T) {
	for format, d := range map[int]Dialect{3: Dialect50(), 4: Dialect2310()} {
		n := newerServer(t, d, func(cfg *Config) { cfg.Projections = true })
		p := n.peer(t)
		one := event("t", "{}", `{"$correlationId":"c"}`)
		binary := one
		binary.ID, binary.ContentType = uuid.New(), 0
		position := p.admin("cat-1", one).Commit
		p.admin("cat-1", event("t", "{}", `{"$correlationId":null}`), binary)
		p.admin("cat-2", linkTo("0@cat-1"))
		p.metadata("cat-1", `{"$correlationId":"data"}`)
		got := n.indexes(t)
		metadata := func(start, more string) string {
			return fmt.Sprintf(`{"$v":"%s:%d","$c":%d,"$p":%[3]d%s,"$causedBy":"%s","$correlationId":"c"}`, start, format, position, more, one.ID)
		}
		var created string
		for _, r := range n.everything(t) {
			if r.ID == one.ID {
				e := decoded(t, &r)
				created = e.CreatedTime().Format(`,"$eventTimestamp":"2006-01-02T15:04:05.000000Z"`)
			}
		}
		require.Equal(t, []string{"0@cat-1", "2@cat-1"}, data(got["$bc-c"]))
		require.Equal(t, indexed{"$>", "0@cat-1", metadata("5:-1:1", created)}, got["$bc-c"][0])
		require.NotContains(t, got["$bc-c"][1].metadata, "$correlationId", "the event does not say that it is JSON")
		require.Equal(t, indexed{"$>", "0@cat-1", metadata("3:-1:1", `,"$o":"cat-1"`)}, got["$ce-cat"][0])
		require.Equal(t, indexed{"$@", "cat-1", metadata("2:-1:1", "")}, got["$category-cat"][0])
		require.NotContains(t, got, "$bc-data")
		require.NotContains(t, got, "$bc-")
	}
}

// TestLinksOfLinks checks that links of users are resolved.
func TestLinksOfLinks(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	target := event("t", "{}", `{"$correlationId":"of the target"}`)
	p.admin("a-t", target)
	p.admin("a-gone", event("t", "{}", ""))
	require.Equal(t, messages.Success, p.delete("a-gone", core.ExpectAny, false).GetResult())
	p.admin("b-1", linkTo("0@a-t"), linkTo("7@a-t"), linkTo("garbage"), linkTo("-5@a-t"), linkTo("0@b-1"), linkTo("-1@a-t"))
	p.admin("b-2", linkTo("0@a-gone"), linkTo("0@nothing"), linkTo("0@a-t"))
	p.admin("b-3", linkTo("3@a-t"))
	bad := linkTo("0@a-t")
	bad.Metadata = []byte("no JSON")
	p.admin("b-4", bad)
	p.admin("c-1", linkTo("0@$$$$a-t")) // nobody can read this stream, and the projections go on
	p.admin("c-2", event("t", "{}", ""))
	got := n.indexes(t)
	require.Equal(t, []string{"0@a-t", "-1@", "-1@", "-1@", "0@a-t", "0@a-t", "0@a-t", "-1@"}, data(got["$ce-b"]))
	require.Contains(t, got["$ce-b"][0].metadata, `"$o":"b-1","$causedBy":"`+target.ID.String()+`","$correlationId":"of the target"}`)
	require.True(t, strings.HasSuffix(got["$ce-b"][1].metadata, `"$o":"b-1"}`), got["$ce-b"][1].metadata)
	require.Equal(t, []string{"0@a-t", "0@a-gone", "0@$$a-gone", "0@b-1", "0@b-3", "0@c-2"}, data(got["$streams"]))
	require.Equal(t, []string{"b-1", "b-3"}, data(got["$category-b"]))
	require.Equal(t, []string{"0@a-t", "0@a-gone", "0@c-2"}, data(got["$et-t"]))
	require.NotContains(t, got, "$et-$>")
}

// TestWhatIsIndexed checks different names and types.
func TestWhatIsIndexed(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	for _, stream := range []string{"plain", "q-y-z", "-d", "e-", "$sys-1", "$ce-x"} {
		p.admin(stream, event("t", "{}", ""))
	}
	p.admin("q-r", event("$dollar", "{}", ""), event("$@", "q-y-z", ""), event("$streamDeleted", "", ""))
	p.metadata("q-r", `{"k":1}`)
	p.metadata("q-r", `no JSON`)
	p.metadata("q-r", `{"$tb":1}`)
	p.metadata("$sys-1", `{"k":1}`)
	p.admin("$$q-r", event("other", "{}", ""))
	got := n.indexes(t)
	require.Equal(t, []string{"0@plain", "0@q-y-z", "0@-d", "0@e-", "0@q-r", "0@$$q-r"}, data(got["$streams"]))
	require.Equal(t, []string{"0@q-y-z", "0@q-r", "1@q-r", "2@q-r"}, data(got["$ce-q"]))
	require.Equal(t, []string{"q-y-z", "q-r"}, data(got["$category-q"]))
	require.Equal(t, []string{"0@e-"}, data(got["$ce-e"]))
	require.Equal(t, []string{"0@plain", "0@q-y-z", "0@-d", "0@e-"}, data(got["$et-t"]))
	require.Equal(t, []string{"0@q-r", "2@q-r"}, data(got["$et-$metadata"]), "what is no JSON is passed over")
	require.Equal(t, []string{"3@q-r"}, data(got["$et-other"]))
	require.Equal(t, []string{"1@q-r"}, data(got["$et-$@"]))
	require.Equal(t, []string{"2@q-r"}, data(got["$et-$deleted"]))
	require.ElementsMatch(t, []string{
		"$streams", "$ce-q", "$ce-e", "$ce-x", "$category-q", "$category-e", "$et-t", "$et-$metadata", "$et-other", "$et-$@",
		"$et-$dollar", "$et-$deleted",
	}, keys(got))
}

func keys(m map[string][]indexed) (names []string) {
	for name := range m {
		names = append(names, name)
	}
	return names
}

// TestIndexStreamsThatUsersChange checks that the projections go on if users change or delete index streams.
func TestIndexStreamsThatUsersChange(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	remove := func(stream string, hard bool) {
		require.Equal(t, messages.Success, p.delete(stream, core.ExpectAny, hard, "admin", "changeit").GetResult())
	}
	p.admin("a-1", event("t", "{}", ""), event("t", "{}", ""))
	n.indexes(t)
	remove("$ce-a", false)
	remove("$et-t", true)
	p.admin("$streams", event("foreign", "{}", ""))
	remove("$category-b", false) // before the first link
	p.admin("a-1", event("t", "{}", ""))
	p.admin("b-1", event("t", "{}", ""))
	require.NoError(t, n.WaitForProjections(t.Context()))

	page := func(stream string) page {
		return p.page(messages.StreamRead{Stream: stream, Count: 100}, "admin", "changeit")
	}
	require.Equal(t, []int64{2}, page("$ce-a").numbers, "a link recreates it")
	require.Equal(t, messages.ReadStreamStreamDeleted, page("$et-t").result)
	require.Equal(t, []int64{0, 1, 2}, page("$streams").numbers)
	require.Equal(t, []int64{0}, page("$category-b").numbers)
	require.Equal(t, []int64{0}, page("$ce-b").numbers)
}

// TestProjectionsArePushed checks that subscriptions get the links.
func TestProjectionsArePushed(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	id, _ := p.subscribe("$ce-a", "admin", "changeit")
	for i := range int64(3) {
		p.admin("a-1", event("t", "{}", ""))
		e := p.event(id)
		require.Equal(t, fmt.Sprint(i, "@a-1"), string(e.Event.Data))
		require.Greater(t, e.Commit, n.everything(t)[0].Commit)
	}
}

// TestProjectionsOfATransaction checks that its events are indexed at the position of the commit, and that each link
// has its own prepare position.
func TestProjectionsOfATransaction(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	transaction := p.start("a-1", core.ExpectAny)
	p.addTo(transaction, "x")
	p.appended("a-2", core.ExpectAny, "y")
	p.addTo(transaction, "z")
	require.Equal(t, []string{"0@a-2"}, data(n.indexes(t)["$ce-a"]))
	commit := p.commit(transaction).GetCommitPosition()
	links := n.indexes(t)["$ce-a"]
	require.Equal(t, []string{"0@a-2", "0@a-1", "1@a-1"}, data(links))
	var prepares []int64
	for _, l := range links[1:] {
		var m struct {
			Commit  int64 `json:"$c"`
			Prepare int64 `json:"$p"`
		}
		require.NoError(t, json.Unmarshal([]byte(l.metadata), &m))
		require.Equal(t, commit, m.Commit)
		prepares = append(prepares, m.Prepare)
	}
	require.Less(t, transaction, prepares[0])
	require.Less(t, prepares[0], prepares[1])
	require.Less(t, prepares[1], commit)
}

// TestProjectionsBehindAScavenge checks that the projections continue after a scavenge, and that a scavenge does not
// remove events that are not indexed.
func TestProjectionsBehindAScavenge(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	transaction := p.start("a-1", core.ExpectAny)
	p.addTo(transaction, "xyz")
	p.commit(transaction)
	p.metadata("a-1", `{"$maxCount":1}`)
	p.appended("a-1", core.ExpectAny, "b")
	for _, letters := range []string{"cd", "ef", "gh"} {
		require.Equal(t, pb.ScavengeDatabaseCompleted_Success, p.scavenge("admin", "changeit").GetResult())
		p.appended("a-1", core.ExpectAny, letters)
	}
	var links []string
	for i := range 10 {
		links = append(links, fmt.Sprint(i, "@a-1"))
	}
	require.Equal(t, links, data(n.indexes(t)["$ce-a"]))
}

// TestWaitForProjections checks that it returns at once without projections, and when the links are written.
func TestWaitForProjections(t *testing.T) {
	require.NoError(t, run(t).WaitForProjections(t.Context()))
	n := runProjected(t)
	n.peer(t).appended("s", core.ExpectNoStream, "a")
	require.NoError(t, n.WaitForProjections(t.Context()))
}

// TestProjectionsAreExact writes and deletes at random, and compares the index streams with those that a simple
// function makes of the log.
func TestProjectionsAreExact(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	n := runProjected(t)
	var writers sync.WaitGroup
	for i := range uint64(4) {
		p := n.peer(t)
		writers.Go(func() { writeAtRandom(p, rand.New(rand.NewPCG(seed, i))) })
	}
	writers.Wait()
	require.False(t, t.Failed())
	got := n.indexes(t)
	want := reference(t, n.everything(t))
	require.ElementsMatch(t, keys(want), keys(got))
	for stream := range want {
		require.Equal(t, want[stream], got[stream], stream)
	}
	require.Greater(t, len(got), 8)
}

var randomStreams = []string{"a-1", "a-2", "a-3", "b-1", "b-2-x", "c-", "-d", "plain", "$sys-1", "e-1", "e-2", "e-3"}

func writeAtRandom(p *peer, r *rand.Rand) {
	pick := func() string { return randomStreams[r.IntN(len(randomStreams))] }
	for range 250 {
		stream := pick()
		var request messages.Request
		switch k := r.IntN(22); {
		case k > 19:
			if strings.HasPrefix(stream, "$") {
				continue
			}
			transaction := p.start(stream, core.ExpectAny)
			p.addTo(transaction, "ab")
			p.call(&messages.Append{Stream: pick(), Expected: core.ExpectAny, Events: []messages.NewEvent{event("t", "{}", "")}}, "admin", "changeit")
			p.addTo(transaction, "c")
			p.commit(transaction)
			continue
		case k < 11:
			events := make([]messages.NewEvent, 1+r.IntN(4))
			for i := range events {
				events[i] = event([]string{"t", "u", "$v"}[r.IntN(3)], "{}", []string{"", `{"$correlationId":"x"}`}[r.IntN(2)])
			}
			request = &messages.Append{Stream: stream, Expected: core.ExpectAny, Events: events}
		case k < 15:
			request = &messages.Append{Stream: stream, Expected: core.ExpectAny, Events: []messages.NewEvent{
				linkTo(fmt.Sprintf("%d@%s", r.IntN(12)-2, pick())),
			}}
		case k < 17:
			request = &messages.Append{Stream: "$$" + stream, Expected: core.ExpectAny, Events: []messages.NewEvent{
				event("$metadata", []string{`{"$tb":3}`, `{"k":1}`, `{"$tb":9223372036854775807}`, "no JSON"}[r.IntN(4)], ""),
			}}
		case k < 19:
			p.delete(stream, core.ExpectAny, false, "admin", "changeit")
			continue
		default:
			if strings.HasPrefix(stream, "e-") {
				p.delete(stream, core.ExpectAny, true, "admin", "changeit")
			}
			continue
		}
		p.call(request, "admin", "changeit")
	}
}

// reference returns the index streams for a log.
func reference(tb testing.TB, log []store.Record) map[string][]indexed {
	tb.Helper()
	streams := map[string]*referenceStream{}
	out := map[string][]indexed{}
	for i := range log {
		r := &log[i]
		if r.Kind != store.Event {
			continue
		}
		e := decoded(tb, r)
		user, isMeta := strings.CutPrefix(r.Stream, "$$")
		of := func(name string) *referenceStream {
			if streams[name] == nil {
				streams[name] = &referenceStream{}
			}
			return streams[name]
		}
		of(r.Stream).add(&e)
		var m struct {
			TruncateBefore int64 `json:"$tb"`
		}
		readable := json.Unmarshal(e.Data, &m) == nil
		if isMeta {
			of(user).hidden = m.TruncateBefore
		}
		if strings.HasPrefix(user, "$") {
			continue
		}
		target := &e
		if e.Type == "$>" {
			var skip bool
			if target, skip = targetIn(streams, string(e.Data)); skip {
				continue
			}
		}
		deleted := false
		switch {
		case isMeta && target != nil && target.Type == "$metadata":
			if !readable {
				continue
			}
			deleted = m.TruncateBefore == messages.DeletedNumber
		case target != nil && target.Type == "$streamDeleted":
			deleted = true
		}
		add := func(version int, stream, typ, data string, origin string, tellDeleted bool) {
			metadata := fmt.Sprintf(`{"$v":"%d:-1:1:3","$c":%d,"$p":%d`, version, r.Commit, r.Prepare)
			if origin != "" {
				metadata += `,"$o":"` + origin + `"`
			}
			if deleted && tellDeleted {
				metadata += `,"$deleted":-1`
			}
			if target != nil {
				metadata += `,"$causedBy":"` + target.ID.String() + `"`
				if strings.Contains(string(target.Metadata), "$correlationId") && target.ContentType == 1 {
					metadata += `,"$correlationId":"x"`
				}
			}
			out[stream] = append(out[stream], indexed{typ, data, metadata + "}"})
		}
		if e.Number == 0 {
			add(1, "$streams", "$>", "0@"+e.Stream, "", false)
		}
		origin := e.Stream
		if deleted {
			origin = user
		}
		if category, _, ok := strings.Cut(origin, "-"); ok && category != "" && origin[0] != '$' {
			switch {
			case target == nil:
				add(2, "$ce-"+category, "$>", "-1@", origin, true)
			case target.Type == "$>":
				add(2, "$ce-"+category, "$>", string(target.Data), origin, true)
			default:
				add(2, "$ce-"+category, "$>", fmt.Sprint(target.Number, "@", target.Stream), origin, true)
			}
		}
		if category, _, ok := strings.Cut(e.Stream, "-"); ok && category != "" && e.Stream[0] != '$' && e.Number == 0 {
			add(3, "$category-"+category, "$@", e.Stream, "", false)
		}
		switch {
		case e.Type == "$>":
		case deleted:
			add(4, "$et-$deleted", "$>", fmt.Sprint(e.Number, "@", user), "", true)
		default:
			add(4, "$et-"+e.Type, "$>", fmt.Sprint(e.Number, "@", user), "", true)
		}
	}
	return out
}

// referenceStream is a stream at one point of the log.
type referenceStream struct {
	events  []messages.EventRecord
	hidden  int64
	deleted bool
}

func (s *referenceStream) add(e *messages.EventRecord) {
	if e.Number == messages.DeletedNumber {
		s.deleted = true
		return
	}
	s.events = append(s.events, *e)
}

// targetIn returns the target of a link, nil if there is none. It returns false for a link to a stream that does not
// exist, which is not indexed.
func targetIn(streams map[string]*referenceStream, data string) (target *messages.EventRecord, skip bool) {
	var number int
	var name string
	if _, err := fmt.Sscanf(strings.Replace(data, "@", " ", 1), "%d %s", &number, &name); err != nil || number < -1 {
		return nil, false
	}
	s := streams[name]
	if s == nil || s.deleted || len(s.events) == 0 || s.hidden == messages.DeletedNumber {
		return nil, true
	}
	if number == -1 {
		number = len(s.events) - 1
	}
	if number >= len(s.events) || int64(number) < s.hidden {
		return nil, false
	}
	return &s.events[number], false
}
