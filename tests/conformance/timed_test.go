package conformance_test

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// The timers of the recorded server are late, and the delays add up. Its heartbeat requests and closes came 1 ms
// (first check) to 57 ms (after 17 s) after the times at which the embedded server sends them. That is about 0.2 % of
// the time since the connection was opened. The recorded client had an exact clock, so some of its lines come before
// a check in the recording although they should come after it. Therefore the recorded times are multiplied by this
// rate. The remaining difference is up to 30 ms, and the test allows twice as much. The server makes its decisions at
// intervals of a second, so this is exact enough.
const (
	recordedRate = 0.998
	tolerance    = 60 * time.Millisecond
	// firstOfItsKind is how long servers from 20.10 on take for the first request of a kind.
	firstOfItsKind = 450 * time.Millisecond
)

// timedPlayer plays a recording in virtual time. Each line of the client is sent at its recorded time. All frames of
// the server, including heartbeat requests, and the end of each connection must come at their recorded times and in
// their recorded order. The player only replies to heartbeat requests if the recorded client did.
//
// A line of the client may be a response to the last frame of the server before it. So the player waits for that
// frame before it sends the line.
type timedPlayer struct {
	*playing
	began   time.Time
	now     time.Duration // the recorded time that is being played
	conns   map[string]*timedConn
	names   []string // of the connections, in order
	pending []*line  // frames that the server must still send
}

// timedConn is one connection.
type timedConn struct {
	*peer
	beats map[messages.ID]messages.ID // our heartbeat requests by the recorded ones
	nth   int                         // the number of the last frame that was also recorded
	n     int                         // the last line
	ended bool
}

func newTimedPlayer(tb testing.TB, srv dialer, rec *recording, lines []line) *timedPlayer {
	tb.Helper()
	return &timedPlayer{playing: newPlaying(tb, srv, rec, lines), began: time.Now(), conns: map[string]*timedConn{}}
}

// tolerance returns how much earlier or later the server may send something.
func (p *timedPlayer) tolerance() time.Duration { return tolerance + p.rec.loose }

// play plays all lines. It stores the results in found and problems.
func (p *timedPlayer) play() {
	p.t.Helper()
	for i := range p.lines {
		l := &p.lines[i]
		p.now = max(p.now, scaled(l))
		c := p.conns[l.conn]
		switch {
		case p.skip(l):
		case p.rec.beats && (l.command == messages.HeartbeatRequest || l.command == messages.HeartbeatResponse): // the peer replies
		case l.kind == remark, l.kind == silence, l.kind == stuck: // all frames that come later are additional ones
		case l.kind == connected:
			p.sleep(p.now)
			p.conns[l.conn] = &timedConn{peer: dial(p.t, p.srv, !p.rec.beats, nil), beats: map[messages.ID]messages.ID{}, n: l.n}
			p.names = append(p.names, l.conn)
		case l.kind == beyond:
			p.problem("line %d cannot be played, and the manifest does not leave it out", l.n)
		case c == nil:
			p.problem("line %d: the connection %q was not opened", l.n, l.conn)
		case l.kind == reply:
			p.pending = append(p.pending, l)
		default:
			p.settle(l.conn)
			p.sleep(p.now)
			p.act(c, l)
		}
	}
	p.sleep(p.now + p.tolerance())
	p.settle(p.names...)
	for _, name := range p.names {
		if c := p.conns[name]; !c.ended {
			p.stillOpen(c)
			p.extra(c)
		}
	}
	p.coverage()
}

// act does what the client did, or checks what the server did to the connection.
func (p *timedPlayer) act(c *timedConn, l *line) {
	p.t.Helper()
	c.n = l.n
	switch l.kind {
	case request:
		p.request(c, l)
	case rawBytes:
		if l.whole {
			p.asked[l.conn] = l.id
		}
		p.write(c, l, l.body)
	case serverClosed:
		p.serverCloses(c, l)
	default:
		p.stillOpen(c)
		c.ended = true
		_ = c.conn.Close()
		p.extra(c)
	}
}

func scaled(l *line) time.Duration {
	return time.Duration(l.ms * recordedRate * float64(time.Millisecond))
}

// recordedAt converts one of our times to the clock of the recording.
func recordedAt(at time.Duration) string {
	return fmt.Sprintf("%.0f ms", float64(at)/float64(time.Millisecond)/recordedRate)
}

// sleep waits until a time, and until all goroutines have nothing more to do.
func (p *timedPlayer) sleep(until time.Duration) {
	time.Sleep(time.Until(p.began.Add(until)))
	synctest.Wait()
}

// left returns the time until a recorded frame counts as missing.
func (p *timedPlayer) left(l *line) time.Duration {
	return max(0, time.Until(p.began.Add(scaled(l)+p.tolerance()+1)))
}

// when compares a time with the recorded one.
func (p *timedPlayer) when(l *line, at time.Time) {
	ours := at.Sub(p.began)
	earliest := -p.tolerance()
	if p.rec.list != nil && l.kind == reply && l.command != messages.HeartbeatRequest {
		earliest -= firstOfItsKind
	}
	if off := ours - scaled(l); off < earliest || off > p.tolerance() {
		p.differs(l.n, "time", recordedAt(scaled(l)), recordedAt(ours))
	}
}

func (p *timedPlayer) write(c *timedConn, l *line, b []byte) {
	p.t.Helper()
	if err := c.tryWrite(b); err != nil {
		p.problem("%s could not be sent: %v", l, err)
	}
}

func (p *timedPlayer) request(c *timedConn, l *line) {
	p.t.Helper()
	body, err := p.bodyOf(l)
	if err != nil {
		p.problem("%s: %v", l, err)
		return
	}
	p.asked[l.conn] = l.id
	asked := *l
	if id, ok := c.beats[l.id]; ok && l.command == messages.HeartbeatResponse {
		asked.id = id
	}
	p.write(c, l, asked.encode(body))
	p.known.round++
}

// settle waits for the recorded frames of some connections, and compares them. For the other connections it only
// takes the frames that have already come.
func (p *timedPlayer) settle(conns ...string) {
	p.t.Helper()
	var later []*line
	waiting := map[exchange]bool{} // the next frame belongs to the first line that waits, not to a later one
	for _, l := range p.pending {
		if waiting[l.exchange()] {
			later = append(later, l)
			continue
		}
		c := p.conns[l.conn]
		wait := time.Duration(0)
		if slices.Contains(conns, l.conn) {
			wait = p.left(l)
		}
		a, err := c.takeArrival(wait, c.fits(l))
		switch {
		case err == nil:
			p.came(c, l, a)
		case errors.Is(err, errNothing) && p.left(l) > 0:
			later = append(later, l)
			waiting[l.exchange()] = true
		default:
			p.differs(l.n, "frame", l.command.String(), none)
		}
	}
	p.pending = later
}

// fits returns a function that finds the frame for a recorded line. The correlation id must be equal, except for
// heartbeat requests, whose ids come from the server.
func (c *timedConn) fits(l *line) func(serverFrame) bool {
	if l.command == messages.HeartbeatRequest {
		return func(a serverFrame) bool { return a.command == messages.HeartbeatRequest }
	}
	return withID(l.id)
}

func (p *timedPlayer) came(c *timedConn, l *line, a timedFrame) {
	p.when(l, a.at)
	if !p.raced(l) {
		if a.nth < c.nth {
			p.differs(l.n, "order", "as it stands", "earlier")
		}
		c.nth = max(c.nth, a.nth)
	}
	c.n = max(c.n, l.n)
	if l.command == messages.HeartbeatRequest {
		c.beats[l.id] = a.id
	}
	p.compare(l, a.serverFrame)
}

// serverCloses checks when and how the server closes a connection.
func (p *timedPlayer) serverCloses(c *timedConn, l *line) {
	p.t.Helper()
	c.ended = true
	nothing := func(serverFrame) bool { return false }
	_, err := c.takeArrival(p.left(l), nothing)
	if errors.Is(err, errNothing) {
		p.differs(l.n, "connection", l.how, "open")
		_ = c.conn.Close()
	} else {
		p.when(l, c.endedAt)
		if how := ending(err); how != l.how {
			p.differs(l.n, "connection", l.how, how)
		}
	}
	p.lastWords(l.conn, c.peer)
	p.extra(c)
}

// ending returns the end of a connection in the words of the recordings.
func ending(err error) string {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "server closed (FIN)"
	}
	return "server closed (RST)"
}

// stillOpen checks that the server has not closed a connection.
func (p *timedPlayer) stillOpen(c *timedConn) {
	p.t.Helper()
	if _, err := c.take(0, func(serverFrame) bool { return false }); !errors.Is(err, errNothing) {
		p.differs(c.n, "connection", "open", ending(err))
	}
}

// extra reports frames on a closed connection that were not recorded. A heartbeat request shortly before the end is
// ignored, because it may have come too late for the recording.
func (p *timedPlayer) extra(c *timedConn) {
	p.t.Helper()
	for _, a := range c.rest() {
		if a.command == messages.HeartbeatRequest && a.at.After(p.began.Add(p.now-p.tolerance())) {
			continue
		}
		p.differs(c.n, "frame", none, a.command.String())
	}
}
