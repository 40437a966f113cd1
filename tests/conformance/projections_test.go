package conformance_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// projectionsBound is the longest time until the first link. After that the server counts as one without projections.
const projectionsBound = 5 * time.Second

// noProjections is set if the real server has no projections, so that the other tests do not wait too.
var noProjections atomic.Bool

// projectionsServer returns a server with system projections, a peer, and a new category. It skips the test if a real
// server has no projections.
func projectionsServer(t *testing.T) (srv *eventstoretest.Server, p *peer, category string) {
	t.Helper()
	srv = serve(t, eventstoretest.Projections())
	const reason = "no link to a new event was written within %s, so the system projections do not run, " +
		"or TestLinksToWhatMayNotBeRead has stopped them"
	if !srv.Embedded() && noProjections.Load() {
		skipUntested(t, reason, projectionsBound)
	}
	p = dialPeer(t, srv)
	category = newCategory()
	requireWritten(t, p.append(category+"-probe", -1, "probe"), 0, 0)
	for began := time.Now(); ; {
		if len(p.index("$ce-"+category)) > 0 {
			return srv, p, newCategory()
		}
		if time.Since(began) < projectionsBound || srv.Embedded() && time.Since(began) < testTimeout {
			continue
		}
		require.False(t, srv.Embedded(), "the embedded server must write the links")
		noProjections.Store(true)
		skipUntested(t, reason, projectionsBound)
	}
}

// newCategory returns a name without a dash.
func newCategory() string { return "conformance" + strings.ReplaceAll(uuid.NewString(), "-", "") }

// indexed is an event of an index stream.
type indexed struct {
	typ, data string
	plain     bool // neither its data nor its metadata count as JSON
	number    int64
	metadata  string // without $v, $c and $p
	position  [2]int64
}

// index reads the last links of an index stream, in order and without credentials.
func (p *peer) index(stream string) []indexed {
	p.t.Helper()
	var m pb.ReadStreamEventsCompleted
	p.call(&messages.StreamRead{Stream: stream, From: -1, Count: 4096, Backward: true, RequireLeader: true}).
		into(p.t, messages.ReadStreamEventsBackwardCompleted, &m)
	switch m.GetResult() {
	case messages.ReadStreamSuccess:
	case messages.ReadStreamNoStream, messages.ReadStreamAccessDenied:
		// The metadata that allow reading do not exist yet.
		return nil
	default:
		require.Fail(p.t, m.GetResult().String())
	}
	var links []indexed
	for _, r := range slices.Backward(m.GetEvents()) {
		e := r.GetEvent()
		link := indexed{
			typ: e.GetEventType(), data: string(e.GetData()), number: e.GetEventNumber(),
			plain: e.GetDataContentType() == 0 && e.GetMetadataContentType() == 0,
		}
		var at struct {
			Version string `json:"$v"`
			Commit  int64  `json:"$c"`
			Prepare int64  `json:"$p"`
		}
		if json.Unmarshal(e.GetMetadata(), &at) == nil {
			start := fmt.Sprintf(`{"$v":"%s","$c":%d,"$p":%d`, at.Version, at.Commit, at.Prepare)
			link.metadata = strings.TrimPrefix(string(e.GetMetadata()), start)
			link.position = [2]int64{at.Commit, at.Prepare}
		}
		links = append(links, link)
	}
	return links
}

// upTo waits for the link with the data last, and returns the links of the index stream. Other clients may write to
// the stream too, so it only returns links whose data contain ours.
func (p *peer) upTo(stream, last, ours string) []indexed {
	p.t.Helper()
	var links []indexed
	require.Eventually(p.t, func() bool {
		links = slices.DeleteFunc(p.index(stream), func(l indexed) bool { return !strings.Contains(l.data, ours) })
		return len(links) > 0 && links[len(links)-1].data == last
	}, testTimeout, time.Millisecond, "%s in %s", last, stream)
	return links
}

func dataOf(links []indexed) (data []string) {
	for _, l := range links {
		data = append(data, l.data)
	}
	return data
}

// adminAppend appends events as the administrator.
func (p *peer) adminAppend(stream string, events ...messages.NewEvent) *pb.WriteEventsCompleted {
	p.t.Helper()
	var m pb.WriteEventsCompleted
	p.call(&messages.Append{Stream: stream, Expected: -2, Events: events, RequireLeader: true}, p.admin()...).
		into(p.t, messages.WriteEventsCompleted, &m)
	require.Equal(p.t, messages.Success, m.GetResult(), "%s", m.GetMessage())
	return &m
}

func linkTo(target string) messages.NewEvent {
	return messages.NewEvent{ID: uuid.New(), Type: "$>", Data: []byte(target)}
}

func TestProjectionsOfAnEvent(t *testing.T) {
	_, p, category := projectionsServer(t)
	stream, typ := category+"-1", "type"+category
	id := uuid.New()
	m := p.appendEvents(stream, -1, messages.NewEvent{
		ID: id, Type: typ, ContentType: 1, Data: []byte("{}"), Metadata: []byte(`{"$correlationId":"a\"b"}`),
	})
	for index, want := range map[string]indexed{
		"$ce-" + category:       {typ: "$>", data: "0@" + stream, metadata: fmt.Sprintf(`,"$o":"%s"`, stream)},
		"$et-" + typ:            {typ: "$>", data: "0@" + stream},
		"$category-" + category: {typ: "$@", data: stream},
	} {
		want.metadata += fmt.Sprintf(`,"$causedBy":"%s","$correlationId":"a\"b"}`, id)
		want.plain = true
		want.position = [2]int64{m.GetCommitPosition(), m.GetPreparePosition()}
		require.Equal(t, []indexed{want}, p.upTo(index, want.data, ""), index)

		var acl pb.ReadEventCompleted
		p.call(&messages.EventRead{Stream: "$$" + index, Number: -1, RequireLeader: true}).into(t, messages.ReadEventCompleted, &acl)
		require.JSONEq(t, `{"$acl":{"$r":"$all","$mr":"$all"}}`, string(acl.GetEvent().GetEvent().GetData()), "all users may read the index stream")
		require.Equal(t, messages.AccessDenied, p.append(index, -2, "foreign").GetResult(), "users may not write to it")
	}
	links := p.upTo("$streams", "0@"+stream, category)
	require.Len(t, links, 1)
	require.Equal(t, fmt.Sprintf(`,"$causedBy":"%s","$correlationId":"a\"b"}`, id), links[0].metadata)
}

// The projections must handle soft deletes, hard deletes and metadata.
func TestProjectionsOfDeletes(t *testing.T) {
	_, p, category := projectionsServer(t)
	soft, hard, kept, last := category+"-soft", category+"-hard", category+"-kept", category+"-z"
	p.append(soft, -1, "a")
	p.append(hard, -1, "b")
	require.Equal(t, messages.Success, p.delete(soft, -2, false).GetResult())
	require.Equal(t, messages.Success, p.delete(hard, -2, true).GetResult())
	requireWritten(t, p.metadata(kept, `{"k":1}`), 0, 0)
	requireWritten(t, p.metadata(kept, `{"k":2}`), 1, 1)
	requireWritten(t, p.append(last, -1, "last"), 0, 0)

	links := p.upTo("$ce-"+category, "0@"+last, "")
	tombstone := "9223372036854775807@" + hard
	ofCategory := []string{"0@" + soft, "0@" + hard, "0@$$" + soft, tombstone, "0@" + last}
	if p.before40() { // in older versions, metadata belong to the category of their stream
		tombstone = "2147483647@" + hard
		ofCategory = []string{"0@" + soft, "0@" + hard, "0@$$" + soft, tombstone, "0@$$" + kept, "1@$$" + kept, "0@" + last}
	}
	require.Equal(t, ofCategory, dataOf(links))
	for i, stream := range map[int]string{2: soft, 3: hard} {
		require.True(t, strings.HasPrefix(links[i].metadata, fmt.Sprintf(`,"$o":"%s","$deleted":-1,"$causedBy":"`, stream)), links[i].metadata)
	}
	require.Equal(t, []string{soft, hard, last}, dataOf(p.upTo("$category-"+category, last, "")))
	require.Equal(t, []string{"0@" + soft, "0@" + hard, "0@$$" + soft, "0@$$" + kept, "0@" + last}, dataOf(p.upTo("$streams", "0@"+last, category)))
	require.Equal(t, []string{"0@" + kept, "1@" + kept}, dataOf(p.upTo("$et-$metadata", "1@"+kept, category)), "the link must point to the stream, not to its metastream")
	links = p.upTo("$et-$deleted", tombstone, category)
	require.Equal(t, []string{"0@" + soft, tombstone}, dataOf(links))
	require.True(t, strings.HasPrefix(links[0].metadata, `,"$deleted":-1,"$causedBy":"`), links[0].metadata)
}

// A link that a user has written must become a link to its target.
func TestProjectionsOfLinks(t *testing.T) {
	_, p, category := projectionsServer(t)
	target, gone, last := category+"-target", category+"-gone", category+"-z"
	first := p.named("a")[0]
	p.appendEvents(target, -1, first)
	p.append(gone, -1, "b")
	require.Equal(t, messages.Success, p.delete(gone, -2, false).GetResult())
	p.upTo("$ce-"+category, "0@$$"+gone, "") // a real server resolves a link when it handles it
	p.appendEvents(category+"-1", -1, linkTo("0@"+target), linkTo("7@"+target), linkTo("nothing"), linkTo("0@"+category+"-1"))
	p.appendEvents(category+"-2", -1, linkTo("0@"+gone), linkTo("0@"+target))
	p.append(last, -1, "last")

	links := p.upTo("$ce-"+category, "0@"+last, "")[3:]
	nothing := "-1@"
	if since(t, "5.0") { // an event without a number is no link, and the projection copies its data
		nothing = "nothing"
	}
	require.Equal(t, []string{"0@" + target, "-1@", nothing, "0@" + target, "0@" + target, "0@" + last}, dataOf(links))
	require.Equal(t, fmt.Sprintf(`,"$o":"%s-1","$causedBy":"%s"}`, category, first.ID), links[0].metadata)
	require.Equal(t, fmt.Sprintf(`,"$o":"%s-1"}`, category), links[1].metadata)
	require.Equal(t, []string{target, gone, category + "-1", last}, dataOf(p.upTo("$category-"+category, last, "")), "a stream that begins with an invalid link must not be listed")
}

func TestProjectionsOfNames(t *testing.T) {
	_, p, category := projectionsServer(t)
	typ := "type" + category
	streams := []string{category, "-" + category, category + "-", category + "-y-z", "$" + category + "-s", category + "-last"}
	for _, stream := range streams {
		p.adminAppend(stream, messages.NewEvent{ID: uuid.New(), Type: typ})
	}
	p.adminAppend(streams[5], messages.NewEvent{ID: uuid.New(), Type: "$" + typ})
	require.Equal(t, []string{"0@" + streams[2], "0@" + streams[3], "0@" + streams[5], "1@" + streams[5]},
		dataOf(p.upTo("$ce-"+category, "1@"+streams[5], "")))
	require.Equal(t, []string{"0@" + streams[0], "0@" + streams[1], "0@" + streams[2], "0@" + streams[3], "0@" + streams[5]},
		dataOf(p.upTo("$et-"+typ, "0@"+streams[5], "")))
	require.Equal(t, []string{"1@" + streams[5]}, dataOf(p.upTo("$et-$"+typ, "1@"+streams[5], "")))
	for _, none := range []string{"$ce-$" + category, "$ce-" + category + "-y", "$category-$" + category} {
		require.Empty(t, p.index(none), none)
	}
}

// If an index stream was soft-deleted, the next link must undelete it.
func TestProjectionsGoOn(t *testing.T) {
	_, p, category := projectionsServer(t)
	stream, index := category+"-1", "$ce-"+category
	p.append(stream, -1, "a", "b")
	p.upTo(index, "1@"+stream, "")
	var m pb.DeleteStreamCompleted
	p.call(deleteOf(index, -2, false), p.admin()...).into(t, messages.DeleteStreamCompleted, &m)
	require.Equal(t, messages.Success, m.GetResult())
	p.append(stream, 1, "c")
	require.Eventually(t, func() bool {
		// Its metadata are gone, so only administrators can read it.
		var m pb.ReadStreamEventsCompleted
		p.call(&messages.StreamRead{Stream: index, Count: 10, From: 0, RequireLeader: true}, p.admin()...).
			into(t, messages.ReadStreamEventsForwardCompleted, &m)
		events := m.GetEvents()
		return len(events) == 1 && events[0].GetEvent().GetEventNumber() == 2 && string(events[0].GetEvent().GetData()) == "2@"+stream
	}, testTimeout, time.Millisecond)
}

// The links of a category must come once and in the order of the log, while several clients write.
func TestProjectionsWhileWritersWrite(t *testing.T) {
	srv, p, category := projectionsServer(t)
	const writers, each = 4, 100
	var wait sync.WaitGroup
	for i := range writers {
		w := dialPeer(t, srv)
		wait.Go(func() {
			for n := range each {
				if w.append(fmt.Sprintf("%s-%d", category, i), int64(n)-1, fmt.Sprint("w", i, "n", n)).GetResult() != messages.Success {
					t.Errorf("writer %d: event %d was not written", i, n)
					return
				}
			}
		})
	}
	wait.Wait()
	var links []indexed
	require.Eventually(t, func() bool {
		links = p.index("$ce-" + category)
		return len(links) >= writers*each
	}, testTimeout, time.Millisecond)
	require.Len(t, links, writers*each)
	next := map[string]int{}
	for i, l := range links {
		require.EqualValues(t, i, l.number)
		if i > 0 {
			require.Greater(t, l.position[0], links[i-1].position[0])
		}
		_, stream, _ := strings.Cut(l.data, "@")
		require.Equal(t, fmt.Sprint(next[stream], "@", stream), l.data)
		next[stream]++
	}
}
