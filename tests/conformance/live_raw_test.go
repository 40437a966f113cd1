package conformance_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// eventOf returns the next event of a subscription to $all that is in one of the streams.
func (p *peer) eventOf(id messages.ID, streams ...string) *pb.ResolvedEvent {
	p.t.Helper()
	for {
		e := p.event(id)
		if len(namesOf([]*pb.ResolvedEvent{e}, streams...)) > 0 {
			return e
		}
	}
}

// A subscription to $all must deliver every event in the order of the commits, with links resolved if requested.
func TestRawSubscriptionToAll(t *testing.T) {
	srv := serve(t)
	p, w, old := dialPeer(t, srv), dialPeer(t, srv), dialRaw(t, srv)
	a, b := newStream("live"), newStream("live")
	links := newStream("links")
	streams := []string{a, b, "$$" + a, "$$" + b, links}
	w.append(a, -1, "a0", "a1")
	plain, confirmation := p.subscribe("", p.admin()...)
	require.Nil(t, confirmation.LastEventNumber)
	require.Positive(t, confirmation.GetLastCommitPosition())
	resolved, _ := p.subscribeBy(resolving(""), p.admin()...)
	narrow, _ := old.subscribe("", p.admin()...)
	name := func(n int, s string) string { return fmt.Sprintf("%d@%s", n, s) }
	last := logPosition{confirmation.GetLastCommitPosition(), confirmation.GetLastCommitPosition()}
	come := func(wants ...string) {
		t.Helper()
		for _, want := range wants {
			e := p.eventOf(plain, streams...)
			require.Equal(t, []string{want}, namesOf([]*pb.ResolvedEvent{e}, streams...))
			at := logPosition{e.GetCommitPosition(), e.GetPreparePosition()}
			require.Greater(t, at.commit, last.commit)
			require.Equal(t, at.commit, at.prepare)
			last = at
			r := p.eventOf(resolved, streams...)
			require.Equal(t, e.GetCommitPosition(), r.GetCommitPosition())
			switch want {
			case name(0, links):
				require.Equal(t, []string{name(1, a) + " by " + want}, namesOf([]*pb.ResolvedEvent{r}, streams...))
			case name(1, links):
				require.Equal(t, []string{"nothing by " + want}, namesOf([]*pb.ResolvedEvent{r}, streams...))
			default:
				require.Equal(t, []string{want}, namesOf([]*pb.ResolvedEvent{r}, streams...))
			}
			if e.GetEvent().GetEventNumber() == messages.DeletedNumber && !since(t, "22.6") {
				want = "2147483647@" + b
			}
			require.Equal(t, []string{want}, namesOf([]*pb.ResolvedEvent{old.eventOf(narrow, streams...)}, streams...))
		}
	}
	w.append(a, 1, "a2")
	w.append(a, 2) // no event, like the refused writes below
	requireWrongVersion(t, w.append(a, 0, "x"), 2)
	w.append(b, -1, "b0")
	requireRecognized(t, w.append(b, -1, "b0"), 0, 0)
	w.linkTo(links, "1@"+a, "9@"+a)
	// Links are resolved when they are delivered, which is before the delete.
	come(name(2, a), name(0, b), name(0, links), name(1, links))
	w.metadata(a, `{"k":1}`)
	w.delete(a, 2, false)
	w.append(a, 2, "a3") // undeletes the stream; the event of its metadata comes after it
	w.delete(b, 0, true)
	requireWrongVersion(t, w.append(newStream("never"), 7, "x"), -1)
	come(name(0, "$$"+a), name(1, "$$"+a), name(3, a), name(2, "$$"+a), "9223372036854775807@"+b)
	p.unsubscribeFrom(plain)
	p.unsubscribeFrom(resolved)
}

// unsubscribeFrom does the same as unsubscribe, but events may still come.
func (p *peer) unsubscribeFrom(id messages.ID) {
	p.t.Helper()
	p.write(p.frame(id, messages.Raw(messages.UnsubscribeFromStream, nil)))
	for {
		if a := p.reply(id); a.command != messages.StreamEventAppeared {
			require.Equal(p.t, messages.SubscriptionDropped, a.command, "%s", a)
			require.Empty(p.t, a.body)
			return
		}
	}
}

// For the server, "$all" is the name of a stream without events. An empty body subscribes to all streams.
func TestTheNameOfAll(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	a := p.call(subscribeTo("$all"))
	require.Equal(t, messages.SubscriptionDropped, a.command)
	require.Equal(t, []byte{8, 1}, a.body, "access denied")
	named, confirmation := p.subscribe("$all", p.admin()...)
	require.EqualValues(t, -1, confirmation.GetLastEventNumber())
	require.NotNil(t, confirmation.LastEventNumber)
	ofAll := messages.Raw(messages.SubscribeToStream, nil)
	if p.before40() || since(t, "20.10") { // these need an empty name; with an empty body they do not reply, or close the connection
		ofAll = subscribeTo("")
	}
	all, confirmation := p.subscribeBy(ofAll, p.admin()...)
	require.Nil(t, confirmation.LastEventNumber)
	stream := newStream("named")
	requireWritten(t, p.append(stream, -1, "a"), 0, 0)
	require.Nil(t, p.eventOf(all, stream).Link)
	p.unsubscribe(named) // no event has come
	p.unsubscribeFrom(all)
}

// The target of a link must be looked up when the link is delivered.
func TestLinksOverASubscription(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	target, soft, hidden, links := newStream("target"), p.in(softDeleted), newStream("hidden"), newStream("links")
	hard := p.in(hardDeleted)
	p.append(target, -1, "a", "b")
	p.append(hidden, -1, "a", "b", "c")
	p.metadata(hidden, `{"$tb":2}`)
	secret := "$" + newStream("secret")
	p.written(secret, "{}", p.admin()...)
	plain, _ := p.subscribe(links)
	id, _ := p.subscribeBy(resolving(links))
	for i, link := range []struct{ data, want string }{
		{"0@" + target, "0@" + target},
		{"-1@" + target, "1@" + target},
		{"+1@" + target, "1@" + target},
		{"2@" + target, ""},
		{"-2@" + target, ""},
		{"0@" + soft, ""},
		{"0@" + hard, ""},
		{"1@" + hidden, ""},
		{"2@" + hidden, "2@" + hidden},
		{"0@" + secret, "0@" + secret}, // the subscriber needs no permission to read the target
		{"0@" + newStream("missing"), ""},
		{"0@", ""},
		{"nonsense", ""},
		{"", ""},
		{"0@" + links, "0@" + links}, // a link to a link is resolved only once
	} {
		p.linkTo(links, link.data)
		e := p.event(plain)
		require.Nil(t, e.Link, link.data)
		require.Equal(t, link.data, string(e.GetEvent().GetData()))
		r := p.event(id)
		require.EqualValues(t, i, r.GetLink().GetEventNumber(), link.data)
		require.Equal(t, e.GetCommitPosition(), r.GetCommitPosition())
		require.Equal(t, e.GetPreparePosition(), r.GetPreparePosition())
		if link.want == "" {
			require.Nil(t, r.Event, link.data)
			continue
		}
		require.Equal(t, link.want, fmt.Sprintf("%d@%s", r.GetEvent().GetEventNumber(), r.GetEvent().GetEventStreamId()), link.data)
	}
	// Events of other types are not resolved.
	p.append(links, -2, "event")
	require.Nil(t, p.event(id).Link)
}

// Subscriptions must deliver events that reads do not return because of the metadata.
func TestHiddenEventsAreLive(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	for _, metadata := range []string{`{"$maxCount":1}`, `{"$tb":1000}`, `{"$maxAge":1}`} {
		stream := newStream("hidden")
		p.append(stream, -1, stream+"0", stream+"1")
		p.metadata(stream, metadata)
		id, confirmation := p.subscribe(stream)
		require.EqualValues(t, 1, confirmation.GetLastEventNumber())
		requireWritten(t, p.append(stream, 1, stream+"2", stream+"3", stream+"4"), 2, 4)
		for number := range int64(3) {
			require.Equal(t, 2+number, p.event(id).GetEvent().GetEventNumber())
		}
		p.unsubscribe(id)
	}
}

// Two subscriptions with the same correlation id must both deliver events, but only the last one can be ended.
func TestSameIDTwice(t *testing.T) {
	srv := serve(t)
	p, w := dialPeer(t, srv), dialPeer(t, srv)
	one, two := newStream("twice"), newStream("twice")
	id, _ := p.subscribe(one)
	for _, stream := range []string{one, two} {
		p.write(p.frame(id, subscribeTo(stream)))
		require.Equal(t, messages.SubscriptionConfirmation, p.reply(id).command)
	}
	w.append(one, -1, "a")
	require.Equal(t, one, p.event(id).GetEvent().GetEventStreamId())
	require.Equal(t, one, p.event(id).GetEvent().GetEventStreamId())
	w.append(two, -1, "b")
	require.Equal(t, two, p.event(id).GetEvent().GetEventStreamId())
	p.unsubscribe(id)
	w.append(two, 0, "c")
	// The server does not reply to the second request.
	p.write(p.frame(id, messages.Raw(messages.UnsubscribeFromStream, nil)))
	p.alive()
	w.append(one, 0, "d")
	for range 2 {
		e := p.event(id).GetEvent()
		require.EqualValues(t, 1, e.GetEventNumber())
		require.Equal(t, one, e.GetEventStreamId())
	}
}

// A subscription to the metastream of a deleted stream must be confirmed as deleted, and must not deliver later
// events.
func TestMetastreamOfADeletedStream(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := newStream("meta")
	p.append(stream, -1, "a")
	p.metadata(stream, `{"k":1}`)
	before, confirmation := p.subscribe("$$" + stream)
	require.Zero(t, confirmation.GetLastEventNumber())
	p.delete(stream, 0, true)
	after, confirmation := p.subscribe("$$" + stream)
	require.Equal(t, messages.DeletedNumber, confirmation.GetLastEventNumber())
	require.Equal(t, messages.Success, p.metadata(stream, `{"k":2}`).GetResult())
	require.EqualValues(t, 1, p.event(before).GetEvent().GetEventNumber())
	requireWrongVersion(t, p.append("$$"+stream, -1, "x"), 1)
	p.unsubscribe(after) // no event has come
}
