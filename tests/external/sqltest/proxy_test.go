package sqltest

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// proxy forwards connections to PostgreSQL. It understands enough of the protocol to cut or freeze them at a chosen
// message.
type proxy struct {
	port int

	mu         sync.Mutex // guards the fields below, and those of the links
	socket     string     // of the server that gets new connections
	isSilent   bool       // new connections are frozen from the start
	links      []*link
	trap       place // nil unless a fault is armed
	fault      func(*link)
	errors     []string // that the server has sent
	roundTrips int
	sent       int // bytes to the server
}

// link is a connection through the proxy.
type link struct {
	client, server net.Conn
	isDead         bool              // nothing passes any more
	isAnswered     bool              // the server has sent the last message
	prepared       map[string]string // statements by name
	previous       byte              // the type of the client's last message
	transaction    string            // the statements of the open transaction, unless it has failed
	undoesPart     bool              // the last rollback that the client has sent only returns to a savepoint
}

// cut closes both sides.
func (l *link) cut() {
	l.isDead = true
	_ = l.client.Close()
	_ = l.server.Close()
}

// freeze drops everything from now on. Each side stays open, even after the other one has closed.
func (l *link) freeze() { l.isDead = true }

// message describes a message that is about to pass. Its statements are in lower case.
type message struct {
	statement   string // that this message of the client starts, if any
	transaction string // the statements of its transaction so far
	isPipelined bool   // it follows a statement or COPY data that the server has not been asked to answer yet
	isFirst     bool   // of a request, so that the server is idle without it
	isCommitted bool   // the server confirms a commit
}

// place selects the first message that a fault drops.
type place func(message) bool

func beforeStatement(text string) place {
	return func(m message) bool { return strings.Contains(m.statement, text) }
}

// insidePipeline is a place where the server waits for the rest of a request, so that its idle limit does not apply.
// Like the next two, it is in a transaction that has a statement with this text.
func insidePipeline(text string) place {
	return func(m message) bool { return m.isPipelined && strings.Contains(m.transaction, text) }
}

// afterRequest is a place between two requests.
func afterRequest(text string) place {
	return func(m message) bool { return m.isFirst && strings.Contains(m.transaction, text) }
}

var commitStatement = regexp.MustCompile(`\bcommit\b`)

func beforeCommit(text string) place {
	return func(m message) bool {
		return commitStatement.MatchString(m.statement) && strings.Contains(m.transaction, text)
	}
}

func afterCommit(text string) place {
	return func(m message) bool { return m.isCommitted && strings.Contains(m.transaction, text) }
}

// skip returns the place where p matches after n earlier matches.
func (p place) skip(n int) place {
	return func(m message) bool {
		if p(m) {
			n--
		}
		return n < 0
	}
}

func newProxy(t *testing.T, socket string) *proxy {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &proxy{port: l.Addr().(*net.TCPAddr).Port, socket: socket}
	var accepting, forwarding sync.WaitGroup
	t.Cleanup(func() {
		require.NoError(t, l.Close())
		accepting.Wait()
		p.breakAll((*link).cut)
		forwarding.Wait()
	})
	accepting.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			c, err := p.connect(client)
			if err != nil {
				_ = client.Close()
				continue
			}
			forwarding.Go(func() { p.forward(c, c.client, c.server) })
			forwarding.Go(func() { p.forward(c, c.server, c.client) })
		}
	})
	return p
}

func (p *proxy) connect(client net.Conn) (*link, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	server, err := net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: p.socket})
	if err != nil {
		return nil, err
	}
	l := &link{client: client, server: server, isDead: p.isSilent, prepared: map[string]string{}}
	p.links = append(p.links, l)
	return l, nil
}

// forward passes on the messages of one direction.
func (p *proxy) forward(l *link, from, to net.Conn) {
	r, w := bufio.NewReaderSize(from, 1<<16), bufio.NewWriterSize(to, 1<<16)
	header := 5 // the type and the length
	if from == l.client {
		header = 4 // the first message has no type
	}
	for ; ; header = 5 {
		raw, err := readMessage(r, header)
		if err != nil {
			break
		}
		passes, fault := p.inspect(l, from == l.client, raw[0], raw[header:])
		if passes {
			_, _ = w.Write(raw) // after an error, the other direction ends the link
		}
		if !passes || r.Buffered() == 0 {
			_ = w.Flush()
		}
		if fault != nil {
			p.locked(func() { fault(l) })
		}
	}
	_ = w.Flush()
	p.locked(func() {
		if !l.isDead {
			l.cut()
		}
	})
}

func readMessage(r *bufio.Reader, header int) ([]byte, error) {
	start, err := r.Peek(header)
	if err != nil {
		return nil, err
	}
	raw := make([]byte, header-4+int(binary.BigEndian.Uint32(start[header-4:])))
	_, err = io.ReadFull(r, raw)
	return raw, err
}

// inspect reports whether a message passes, and returns the armed fault if this is its place.
func (p *proxy) inspect(l *link, isRequest bool, kind byte, body []byte) (passes bool, fault func(*link)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l.isDead {
		return false, nil
	}
	var m message
	if isRequest {
		m = l.request(kind, string(body))
		p.sent += len(body)
	} else {
		m = l.reply(kind, string(body))
	}
	if isRequest && l.isAnswered {
		p.roundTrips++
	}
	l.isAnswered = !isRequest
	if !isRequest && kind == 'E' {
		p.errors = append(p.errors, strings.ReplaceAll(string(body), "\x00", " "))
	}
	if p.trap == nil || !p.trap(m) {
		return true, nil
	}
	p.trap = nil
	l.isDead = true
	return false, p.fault
}

func (l *link) request(kind byte, body string) message {
	const parse, bind, query, execute, copyData, sync = 'P', 'B', 'Q', 'E', 'd', 'S'
	m := message{isPipelined: l.previous == execute || l.previous == copyData, isFirst: l.previous == sync || l.previous == query}
	l.previous = kind
	fields := strings.SplitN(body, "\x00", 3)
	switch kind {
	case parse:
		l.prepared[fields[0]] = strings.ToLower(fields[1])
	case bind:
		m.statement = l.prepared[fields[1]]
	case query:
		m.statement = strings.ToLower(fields[0])
	}
	if strings.HasPrefix(m.statement, "rollback") {
		l.undoesPart = strings.HasPrefix(m.statement, "rollback to ")
	}

	m.transaction = l.transaction
	if !strings.Contains(l.transaction, m.statement) {
		l.transaction += m.statement + ";"
	}
	return m
}

func (l *link) reply(kind byte, body string) message {
	const complete, failed, ready = 'C', 'E', 'Z'
	isIdle := kind == ready && body == "I"
	hasCommitted := kind == complete && body == "COMMIT\x00"
	hasRolledBack := kind == complete && body == "ROLLBACK\x00" && !l.undoesPart
	m := message{transaction: l.transaction, isCommitted: hasCommitted || isIdle}
	if isIdle || hasRolledBack || kind == failed {
		l.transaction = ""
		l.undoesPart = false
	}
	return m
}

func (p *proxy) locked(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
}

// arm applies a fault to the next connection that reaches a place.
func (p *proxy) arm(at place, fault func(*link)) {
	p.locked(func() { p.trap, p.fault = at, fault })
}

// hasFired reports whether the armed fault has happened.
func (p *proxy) hasFired() (fired bool) {
	p.locked(func() { fired = p.trap == nil })
	return fired
}

// freezeAll is a fault that freezes every open connection. New ones work.
func (p *proxy) freezeAll(*link) {
	for _, l := range p.links {
		l.freeze()
	}
}

// breakAll applies a fault to every open connection.
func (p *proxy) breakAll(fault func(*link)) {
	p.locked(func() {
		for _, l := range p.links {
			fault(l)
		}
	})
}

// redirect sends new connections to another server, as a changed host name does.
func (p *proxy) redirect(socket string) {
	p.locked(func() { p.socket = socket })
}

// Strings for count.
const (
	readOnly         = "25006"
	statementTimeout = "statement timeout"
	lockTimeout      = "lock timeout"
)

// count returns how many errors of the server have this text in their code or message.
func (p *proxy) count(text string) (n int) {
	p.locked(func() {
		for _, e := range p.errors {
			if strings.Contains(e, text) {
				n++
			}
		}
	})
	return n
}

// traffic returns the number of round trips and of bytes to the server so far.
func (p *proxy) traffic() (roundTrips, sent int) {
	p.locked(func() { roundTrips, sent = p.roundTrips, p.sent })
	return roundTrips, sent
}
