package conformance_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// playing has what all players share: the recording, its entries in the manifest, and the results.
//
// Requests that the recording only describes in words are left out, unless the manifest has their bytes.
type playing struct {
	t     testing.TB
	srv   dialer
	wait  time.Duration // the time after which a reply counts as missing
	rec   *recording
	lines []line

	known *learned
	probe *peer
	asked map[string]messages.ID // the last request of each connection
	owned map[exchange]int       // the index in owns
	owns  []bool                 // whether something differs, for each entry of the kind own

	found    []difference
	problems []string
	compared int // the number of compared frames
}

// exchange stands for all frames with one correlation id on one connection.
type exchange struct {
	conn string
	id   messages.ID
}

func (l *line) exchange() exchange { return exchange{l.conn, l.id} }

func newPlaying(tb testing.TB, srv dialer, rec *recording, lines []line) *playing {
	tb.Helper()
	p := &playing{
		t: tb, srv: srv, rec: rec, wait: 10 * time.Second, known: newLearned(),
		asked: map[string]messages.ID{}, owned: map[exchange]int{}, owns: make([]bool, len(rec.owns)),
	}
	p.lines = p.withBytes(lines)
	for i := range p.lines {
		l := &p.lines[i]
		if k := slices.IndexFunc(p.rec.owns, func(o own) bool { return o.has(l.n) }); l.kind == request && k >= 0 {
			p.owned[l.exchange()] = k
		}
	}
	return p
}

func (p *playing) problem(format string, args ...any) {
	p.problems = append(p.problems, fmt.Sprintf(format, args...))
}

func (p *playing) differs(n int, field, recorded, ours string) {
	p.found = append(p.found, difference{n, field, recorded, ours})
}

// withBytes adds the lines for the bytes in the manifest.
func (p *playing) withBytes(lines []line) []line {
	lines = slices.Clone(lines)
	for _, said := range p.rec.bytes {
		i := slices.IndexFunc(lines, func(l line) bool { return l.n == said.n && l.conn != "" })
		if i < 0 {
			p.problem("bytes after line %d: the line has no connection", said.n)
			continue
		}
		for k, b := range said.bytes {
			add := line{n: said.n, kind: rawBytes, conn: lines[i].conn, ms: lines[i].ms + float64(k+1)*said.every, body: []byte{b}}
			at := i + 1
			for at < len(lines) && (lines[at].ms <= add.ms || lines[at].n == said.n) {
				at++
			}
			lines = slices.Insert(lines, at, add)
		}
	}
	return lines
}

// skip reports whether the manifest leaves out a line.
func (p *playing) skip(l *line) bool {
	return slices.ContainsFunc(p.rec.words, func(w inWords) bool { return w.has(l.n) })
}

// asker returns a separate connection that does not belong to the recording.
func (p *playing) asker() *peer {
	p.t.Helper()
	if p.probe == nil {
		p.probe = dialPeer(p.t, p.srv)
	}
	return p.probe
}

// bodyOf returns the body of a request with the values of this run. If its reply depends on the recorded server, its
// positions come from such a reply too, and are not remembered.
func (p *playing) bodyOf(l *line) ([]byte, error) {
	if _, owned := p.owned[l.exchange()]; owned {
		return p.known.clone().request(l)
	}
	return p.known.request(l)
}

// compare compares a reply with the recorded one, except for the parts that depend on chance.
func (p *playing) compare(l *line, a serverFrame) {
	p.compared++
	k, owned := p.owned[l.exchange()]
	switch {
	case l.command == a.command && owned:
		p.owns[k] = p.owns[k] || len(p.known.clone().compare(l, a)) > 0
	case l.command == a.command && p.raced(l):
	default:
		p.found = append(p.found, p.known.compare(l, a)...)
	}
}

// raced reports whether the reply depends on chance.
func (p *playing) raced(l *line) bool {
	return slices.ContainsFunc(p.rec.races, func(r race) bool { return r.has(l.n) })
}

// lastWords takes the frame in which a server says why it closes the connection. It has no id, or that of the last
// request. A real server often closes the connection before this frame arrives, so it may be missing in the
// recording.
func (p *playing) lastWords(conn string, c *peer) {
	last := p.asked[conn]
	_, _ = c.take(0, func(a serverFrame) bool {
		return a.command == messages.BadRequest && (a.id == messages.ID{} || a.id == last)
	})
}

// coverage checks that each entry in the manifest has an effect.
func (p *playing) coverage() {
	for k, o := range p.rec.owns {
		if !p.owns[k] {
			p.problem("%s: nothing differs; delete the entry", o)
		}
	}
	for _, w := range p.rec.words {
		if !slices.ContainsFunc(p.lines, func(l line) bool { return w.has(l.n) && l.kind != remark }) {
			p.problem("%s: there is nothing to leave out", w)
		}
	}
	for _, r := range p.rec.races {
		if !slices.ContainsFunc(p.lines, func(l line) bool { return r.has(l.n) && l.kind == reply }) {
			p.problem("%s: these lines have no reply", r)
		}
	}
}

// unasked reports whether the recording need not have the replies of an exchange.
func (p *playing) unasked(x exchange) bool {
	return slices.ContainsFunc(p.lines, func(l line) bool { return l.made && l.exchange() == x })
}
