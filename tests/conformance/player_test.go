package conformance_test

import (
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
)

// player plays a recording to a server. It sends a request when all replies that were recorded before it have
// arrived. Requests that were recorded without a reply in between are sent together. Requests on different
// connections reach the server in the recorded order. The order of replies is compared for each correlation id.
//
// Lines that the server does not support yet are left out, see playing.
type player struct {
	*playing
	peers      map[string]*peer
	beats      map[exchange]bool        // heartbeat requests of the server, to which the peer replies
	missing    map[exchange]bool        // a reply has not arrived, so the player does not wait for the next one
	last       map[exchange]int         // the last frame that was played
	lastOf     map[string]int           // the last line that was sent on each connection
	open       map[exchange]bool        // subscriptions
	sent       map[string]bool          // connections with requests that may not have reached the server yet
	unsent     map[string][]byte        // the data for the next write of each connection
	pending    []*line                  // the replies that must arrive
	ended      map[string]bool          // closed connections
	notReading map[string]chan struct{} // connections whose client reads only after the channel is closed
	web        httpPlayer
	ready      func()                   // waits until the next request may be sent; nil if there is no need to wait
	at         func(conn string) dialer // returns the server for a connection; nil if there is only one
}

func newPlayer(tb testing.TB, srv dialer, rec *recording, lines []line) *player {
	tb.Helper()
	return &player{
		playing: newPlaying(tb, srv, rec, lines), peers: map[string]*peer{},
		beats: map[exchange]bool{}, missing: map[exchange]bool{}, last: map[exchange]int{}, lastOf: map[string]int{},
		open: map[exchange]bool{}, sent: map[string]bool{}, unsent: map[string][]byte{}, ended: map[string]bool{},
		notReading: map[string]chan struct{}{}, web: httpPlayer{t: tb, ids: map[string]string{}},
	}
}

// play plays all lines. It stores the results in found and problems.
func (p *player) play() {
	p.t.Helper()
	if len(p.rec.before) > 0 {
		p.problems = append(p.problems, p.rec.storedBefore(p.asker())...)
	}
	before := 0.0 // the time of the line before, without remarks
	for i := range p.lines {
		l := &p.lines[i]
		if fromClient := l.kind == request || l.kind == rawBytes; fromClient && len(p.pending) > 0 {
			p.settle()
		}
		switch {
		case p.skip(l):
		case l.kind == connected:
			p.settle()
			if p.ended[l.conn] { // a new connection with the same name
				delete(p.ended, l.conn)
				delete(p.peers, l.conn)
			}
			p.peer(l.conn)
		case l.kind == request:
			p.reachOthers(l.conn)
			if l.ms-before > pause {
				p.rest(l.conn)
			}
			p.request(l)
		case l.kind == reply && l.command == messages.HeartbeatRequest:
			p.beats[l.exchange()] = true
		case l.kind == reply:
			p.pending = append(p.pending, l)
		case l.kind == rawBytes:
			p.settle()
			p.reconnect(l.conn)
			if l.whole {
				p.last[l.exchange()], p.asked[l.conn] = l.n, l.id
			}
			p.write(l, l.body)
		case l.kind == serverClosed:
			p.settle()
			p.serverCloses(l)
		case l.kind == silence:
			p.settle()
			p.reach(l.conn)
		case l.kind == sendFailed:
			p.settle()
			p.sendUntilClosed(l)
		case l.kind == stuck:
			p.settle()
			p.abandon(l)
		case l.kind == clientClosed:
			p.settle()
			p.finish(l.conn)
		case l.kind == overHTTP:
			p.overHTTP(i)
		case l.kind == beyond:
			p.problem("line %d cannot be played, and the manifest does not leave it out", l.n)
		}
		if l.kind != remark {
			before = l.ms
		}
	}
	p.settle()
	for _, conn := range p.conns() {
		p.finish(conn)
	}
	p.coverage()
}

// pause is a time in ms. If the recorded client was idle for longer, the server had finished its own writes.
const pause = 200

// rest waits for the own writes of the server. It finishes them before it refuses a later write.
func (p *player) rest(conn string) {
	p.t.Helper()
	p.settle()
	if p.sent[conn] {
		p.reach(conn)
	}
	p.written()
}

// written returns when the server has finished all writes.
func (p *player) written() {
	p.t.Helper()
	p.asker().call(&messages.Append{Stream: "nobody-writes-this", Expected: 1 << 30, RequireLeader: true})
}

// waitForScavenge returns when no scavenge runs. From 5.0 on, a server replies when a scavenge begins, so the next
// request can come too early for another one.
func (p *player) waitForScavenge() {
	p.t.Helper()
	require.Eventually(p.t, func() bool {
		newest := p.asker().all(messages.AllRead{Commit: -1, Prepare: -1, Count: 100, Backward: true})
		for _, e := range newest.GetEvents() {
			switch e.GetEvent().GetEventType() {
			case "$scavengeStarted":
				return false
			case "$scavengeCompleted":
				return true
			}
		}
		return true
	}, testTimeout, time.Millisecond)
}

// overHTTP plays a request over HTTP. In the recording it comes when the reply arrived, so its results on other
// connections may come before it.
func (p *player) overHTTP(i int) {
	p.t.Helper()
	l := &p.lines[i]
	if p.web.url = p.srv.HTTPURL(); p.web.url == "" {
		p.problem("line %d needs the HTTP server, which is off", l.n)
		return
	}
	p.web.dial = p.srv.Dial
	for conn := range p.sent {
		p.reach(conn)
	}
	p.settleThose(func(l *line) bool { return !pushed(l.command) })
	p.written()
	p.compared++
	p.found = append(p.found, p.web.differences(l.http, p.web.send(l.http))...)
}

// conns returns the names of the connections in the recorded order.
func (p *player) conns() []string {
	var names []string
	for i := range p.lines {
		if name := p.lines[i].conn; p.peers[name] != nil && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// peer returns the connection with this name, and opens it if necessary.
func (p *player) peer(conn string) *peer {
	p.t.Helper()
	if p.peers[conn] != nil {
		return p.peers[conn]
	}
	srv := p.srv
	if p.at != nil {
		srv = p.at(conn)
	}
	if slices.ContainsFunc(p.lines, func(l line) bool { return l.conn == conn && l.kind == sendFailed }) {
		p.notReading[conn] = make(chan struct{})
		p.peers[conn] = dial(p.t, srv, false, p.notReading[conn])
	} else {
		p.peers[conn] = dialRaw(p.t, srv)
	}
	return p.peers[conn]
}

func (p *player) write(l *line, b []byte) {
	p.t.Helper()
	p.lastOf[l.conn] = l.n
	if err := p.peer(l.conn).tryWrite(b); err != nil && p.notReading[l.conn] == nil {
		p.problem("%s could not be sent: %v", l, err)
	}
}

func (p *player) request(l *line) {
	p.t.Helper()
	x := l.exchange()
	switch {
	case l.command == messages.HeartbeatResponse && p.beats[x]:
		return
	case p.ended[l.conn]: // the client did not know yet
		return
	}
	p.reconnect(l.conn)
	if p.ended[l.conn] {
		return
	}
	if p.ready != nil {
		p.ready()
	}
	body, err := p.bodyOf(l)
	if err != nil {
		p.problem("%s: %v", l, err)
		return
	}
	p.last[x], p.asked[l.conn] = l.n, l.id
	p.lastOf[l.conn] = l.n
	p.unsent[l.conn] = append(p.unsent[l.conn], l.encode(body)...)
	p.sent[l.conn] = true
}

// reconnect opens a connection again if the embedded server has closed it and the recorded server has not. The rest of
// the recording can then be played.
func (p *player) reconnect(conn string) {
	p.t.Helper()
	if p.rec.list == nil || p.ended[conn] || p.peers[conn] == nil || p.notReading[conn] != nil {
		return
	}
	if _, err := p.peers[conn].take(0, func(serverFrame) bool { return false }); errors.Is(err, errNothing) {
		return
	}
	if p.closesSoon(conn) {
		p.ended[conn] = true
		return
	}
	p.differs(p.lastOf[conn], "connection", "open", "closed")
	p.peers[conn] = dialPeer(p.t, p.srv)
	delete(p.sent, conn)
	delete(p.unsent, conn)
}

// closesSoon reports whether the recorded server has closed a connection after the last line that was sent, too.
func (p *player) closesSoon(conn string) bool {
	for i := range p.lines {
		if l := &p.lines[i]; l.conn == conn && l.n > p.lastOf[conn] && l.kind != request {
			return l.kind == serverClosed || l.kind == reply && l.command == messages.BadRequest
		}
	}
	return false
}

// flush sends the collected data of a connection.
func (p *player) flush(conn string) {
	p.t.Helper()
	if err := p.peer(conn).tryWrite(p.unsent[conn]); err != nil {
		p.problem("send the data before line %d: %v", p.lastOf[conn], err)
	}
	delete(p.unsent, conn)
}

// reach waits until the server has received all data of a connection. It does not need the replies.
func (p *player) reach(conn string) {
	p.t.Helper()
	p.reconnect(conn)
	p.flush(conn)
	delete(p.sent, conn)
	c := p.peer(conn)
	id := c.id()
	_ = c.tryWrite(c.frame(id, ping("")))
	if _, err := c.take(p.wait, withID(id)); err != nil {
		if p.rec.list != nil && isEnd(err) {
			p.reconnect(conn)
			return
		}
		p.problem("no reply on the connection %q: %v", conn, err)
	}
}

// reachOthers waits until the server has received all data of the other connections, because it did so in the
// recording too.
func (p *player) reachOthers(conn string) {
	p.t.Helper()
	for other := range p.sent {
		if other != conn {
			p.reach(other)
		}
	}
}

// settle waits for the missing replies and compares them.
func (p *player) settle() {
	p.t.Helper()
	p.settleThose(func(*line) bool { return true })
	p.known.round++
}

// pushed reports whether a server can send this command without a request on the same connection.
func pushed(c messages.Command) bool {
	return c == messages.StreamEventAppeared || c == messages.PersistentSubscriptionStreamEventAppeared || c == messages.SubscriptionDropped
}

// settleThose waits for some of the missing replies. A reply to a ping after a write does not show that the write is
// finished.
func (p *player) settleThose(which func(*line) bool) {
	p.t.Helper()
	for conn := range p.unsent {
		p.flush(conn)
	}
	var later []*line
	for _, l := range p.pending {
		if !which(l) {
			later = append(later, l)
			continue
		}
		x := l.exchange()
		wait := p.wait
		switch {
		case p.missing[x]:
			wait = 0
		case p.rec.list.lacks(p.rec.path, l.n):
			wait = 300 * time.Millisecond
		}
		a, err := p.peer(l.conn).take(wait, withID(l.id))
		if err != nil {
			p.missing[x] = true
			p.differs(l.n, "frame", l.command.String(), none)
			continue
		}
		p.last[x] = l.n
		switch a.command {
		case messages.SubscriptionConfirmation:
			p.open[x] = true
		case messages.SubscriptionDropped:
			delete(p.open, x)
		default:
		}
		p.compare(l, a)
	}
	p.pending = later
}

// finish closes a connection after the server has sent everything.
func (p *player) finish(conn string) {
	p.t.Helper()
	c := p.peer(conn)
	if p.ended[conn] {
		return
	}
	p.ended[conn] = true
	delete(p.sent, conn)
	// After the end of a subscription no more events can come. Events that come before are additional ones.
	for x := range p.open {
		if x.conn != conn {
			continue
		}
		_ = c.tryWrite(c.frame(x.id, messages.Raw(messages.UnsubscribeFromStream, nil)))
		_, _ = c.take(p.wait, func(a serverFrame) bool { return a.id == x.id && a.command == messages.SubscriptionDropped })
	}
	p.reach(conn)
	_ = c.conn.Close()
	p.extra(conn)
}

// sendUntilClosed sends until the server closes the connection of a client that does not read. It repeats the last
// read, as the recorded client did: how many replies fit before the server closes depends on the schedule.
func (p *player) sendUntilClosed(l *line) {
	p.t.Helper()
	c := p.peer(l.conn)
	frame := c.frame(c.id(), ping(""))
	for i := range p.lines {
		if last := &p.lines[i]; last.n == p.lastOf[l.conn] && last.command == messages.ReadStreamEventsForward {
			frame = last.encode(last.body)
		}
	}
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	for end := time.Now().Add(p.wait); c.tryWrite(frame) == nil; <-pace.C {
		if time.Now().After(end) {
			p.differs(l.n, "connection", "closed", "open")
			return
		}
	}
}

// abandon closes a connection on which a frame is incomplete, so that no more requests can be sent.
func (p *player) abandon(l *line) {
	p.t.Helper()
	p.ended[l.conn] = true
	delete(p.sent, l.conn)
	c := p.peer(l.conn)
	if _, err := c.take(0, func(serverFrame) bool { return false }); err != nil && !errors.Is(err, errNothing) {
		p.differs(l.n, "connection", "open", "closed")
	}
	_ = c.conn.Close()
	p.extra(l.conn)
}

// extra reports frames that were not recorded, except replies to requests of the player itself.
func (p *player) extra(conn string) {
	p.t.Helper()
	for _, a := range p.peers[conn].ended() {
		x := exchange{conn, a.id}
		if p.unasked(x) {
			continue
		}
		n := p.last[x]
		if n == 0 {
			n = p.lastOf[conn]
		}
		if slices.ContainsFunc(p.rec.races, func(r race) bool { return r.has(n) }) {
			continue
		}
		p.differs(n, "frame", none, a.command.String())
	}
}

// serverCloses checks that the server closes a connection, and compares the frames before.
func (p *player) serverCloses(l *line) {
	p.t.Helper()
	p.ended[l.conn] = true
	delete(p.sent, l.conn)
	c := p.peer(l.conn)
	begin, notReading := p.notReading[l.conn]
	if notReading {
		close(begin)
	}
	if _, err := c.take(p.wait, func(serverFrame) bool { return false }); !isEnd(err) {
		p.differs(l.n, "connection", "closed", "open")
		_ = c.conn.Close()
	}
	p.lastWords(l.conn, c)
	if !notReading { // the number of frames that are lost depends on chance
		p.extra(l.conn)
	}
}

// isEnd reports whether reading has ended because the other side has closed the connection.
func isEnd(err error) bool {
	var netErr net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &netErr) && !netErr.Timeout()
}
