package client_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// nodes plays the nodes of a cluster in virtual time. The test sets the state of each node, and what it reports about
// the others.
type nodes struct {
	network *memnet.Network
	t       *testing.T
	secure  *localcert.Identity // nil without TLS

	mu     sync.Mutex
	nodes  map[string]*playedNode
	dialed map[string]int // by address
	// written is how many events the stream "s" has, on all nodes.
	written int64
	stop    chan struct{}
	served  sync.WaitGroup
}

// playedNode is a node of the cluster.
type playedNode struct {
	name     string
	state    string // how the node behaves: Leader, Follower or Unknown
	hint     string // the node that it reports as the leader
	gossip   string // its gossip, such as "Leader n1, Follower n2 dead". "" is an error 500
	paused   bool   // it sends nothing
	away     bool   // attempts to connect to it hang
	dead     bool   // attempts to connect to it fail
	unknown  bool   // it does not know its users yet
	strict   bool   // it denies anonymous reads before it looks at its state, like servers from 23.6 on
	listener net.Listener
	conns    map[net.Conn]*playedConn
	late     time.Duration           // how long it takes to reply to an append
	slow     time.Duration           // how long it takes to reply to a request for gossip
	says     func() messages.Request // its reply to the leader check. nil: the reply that fits its state
	asked    int                     // how many leader checks it has received
	login    string                  // the login of the last leader check
}

// playNodes starts the nodes. They are followers, and have no gossip yet.
func playNodes(t *testing.T, names ...string) *nodes {
	t.Helper()
	return playNodesWith(t, nil, names)
}

// playSecureNodes is playNodes with TLS on all ports.
func playSecureNodes(t *testing.T, names ...string) *nodes {
	t.Helper()
	identity, err := localcert.New(t.TempDir())
	require.NoError(t, err)
	return playNodesWith(t, identity, names)
}

func playNodesWith(t *testing.T, secure *localcert.Identity, names []string) *nodes {
	t.Helper()
	p := &nodes{
		network: memnet.New(), t: t, secure: secure,
		nodes: make(map[string]*playedNode), dialed: make(map[string]int), stop: make(chan struct{}),
	}
	t.Cleanup(p.served.Wait)
	for _, name := range names {
		n := &playedNode{name: name, state: "Follower", conns: make(map[net.Conn]*playedConn)}
		p.nodes[name] = n
		p.start(n)
		l, err := p.network.Listen("tcp", name+":2113")
		require.NoError(t, err)
		web := &http.Server{ReadHeaderTimeout: time.Hour, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { p.serveGossip(n, w) })}
		if secure != nil {
			l = tls.NewListener(l, secure.Server)
			web.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // clients cancel handshakes
		}
		p.served.Go(func() { _ = web.Serve(l) })
		t.Cleanup(func() { _ = web.Close() })
	}
	t.Cleanup(func() {
		close(p.stop)
		for _, n := range p.nodes {
			p.kill(n.name)
		}
	})
	return p
}

func (p *nodes) target() string {
	var seeds []string
	for name := range p.nodes {
		seeds = append(seeds, name+":2113")
	}
	target := "gossip://admin:changeit@" + strings.Join(seeds, ",")
	if p.secure != nil {
		target += "?tls=true&tlsServerName=localhost&tlsCA=" + url.QueryEscape(p.secure.CAFile)
	}
	return target
}

// set changes several nodes at the same moment.
func (p *nodes) set(change func(n map[string]*playedNode)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(p.nodes)
}

// elect makes a node the leader, which all nodes know at once.
func (p *nodes) elect(leader string) {
	var gossip []string
	for name := range p.nodes {
		state := "Slave "
		if name == leader {
			state = "Master "
		}
		gossip = append(gossip, state+name)
	}
	p.set(func(nodes map[string]*playedNode) {
		for _, n := range nodes {
			n.state, n.hint, n.gossip = "Follower", leader, strings.Join(gossip, ", ")
		}
		nodes[leader].state = "Leader"
	})
}

func (p *nodes) start(n *playedNode) {
	l, err := p.network.Listen("tcp", n.name+":1113")
	require.NoError(p.t, err)
	n.listener = l
	p.served.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			line := &playedConn{nc: nc, subs: make(map[messages.ID]int64), members: make(map[messages.ID]struct{})}
			if p.secure != nil {
				line.nc = tls.Server(nc, p.secure.Server)
			}
			p.mu.Lock()
			n.conns[nc] = line
			p.mu.Unlock()
			p.served.Go(func() { p.play(n, line) })
		}
	})
}

// kill closes the listener and all connections of a node.
func (p *nodes) kill(name string) {
	p.set(func(n map[string]*playedNode) { n[name].dead = true })
	_ = p.nodes[name].listener.Close()
	p.cut(name)
}

// cut resets all connections to a node.
func (p *nodes) cut(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for nc := range p.nodes[name].conns {
		nc.(*memnet.Conn).Reset()
	}
	clear(p.nodes[name].conns)
}

// Dial connects the client to a node.
func (p *nodes) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, _ := strings.Cut(addr, ":")
	p.mu.Lock()
	p.dialed[addr]++
	n := p.nodes[host]
	hangs := n != nil && n.away
	dead := n == nil || n.dead
	p.mu.Unlock()
	switch {
	case hangs:
		<-ctx.Done()
		return nil, ctx.Err()
	case dead:
		return nil, errors.New("no such node")
	}
	return p.network.Dial(ctx, network, addr)
}

// dials returns how many attempts there were to connect to the addresses, or to all.
func (p *nodes) dials(addrs ...string) (count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, n := range p.dialed {
		if len(addrs) == 0 || slices.Contains(addrs, addr) {
			count += n
		}
	}
	return count
}

// wait waits until a node is not paused. It returns false when the test is over.
func (p *nodes) wait(n *playedNode) bool {
	for {
		p.mu.Lock()
		paused := n.paused
		p.mu.Unlock()
		if !paused {
			return true
		}
		select {
		case <-p.stop:
			return false
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// serveGossip replies to a request for gossip.
func (p *nodes) serveGossip(n *playedNode, w http.ResponseWriter) {
	if !p.wait(n) {
		return
	}
	p.mu.Lock()
	gossip, slow := n.gossip, n.slow
	p.mu.Unlock()
	time.Sleep(slow)
	if gossip == "" {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	text := document(gossip)
	if p.secure != nil {
		text = strings.ReplaceAll(text, "externalTcpPort", "externalSecureTcpPort")
	}
	_, _ = io.WriteString(w, text)
}

// document returns the gossip document for a string such as "Leader n1, Follower n2 dead".
func document(gossip string) string {
	var members []string
	for m := range strings.SplitSeq(gossip, ", ") {
		f := strings.Fields(m)
		members = append(members, fmt.Sprintf(
			`{"state":%q,"isAlive":%v,"externalTcpIp":%q,"externalTcpPort":1113,"externalHttpIp":%q,"externalHttpPort":2113}`, f[0], len(f) == 2, f[1], f[1]))
	}
	return `{"members":[` + strings.Join(members, ",") + `]}`
}

// play serves a connection.
func (p *nodes) play(n *playedNode, l *playedConn) {
	defer l.nc.Close() //nolint:errcheck // it has ended
	r := messages.NewReader(l.nc, 0)
	for {
		f, err := r.Next()
		if err != nil || !p.wait(n) {
			return
		}
		if f.Command == messages.WriteEvents {
			time.Sleep(n.late)
		}
		if !p.reply(n, l, f) {
			return
		}
	}
}

// reply sends the reply to a frame, before any events for it. It returns false if the connection is closed.
func (p *nodes) reply(n *playedNode, l *playedConn, f messages.Frame) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	reply := p.newReply(n, l, f)
	return reply == nil || l.send(f.ID, reply)
}

// newReply returns the reply of a node in its present state. nil means no reply.
func (p *nodes) newReply(n *playedNode, l *playedConn, f messages.Frame) messages.Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f.Command == messages.ReadEvent && bytes.Contains(f.Body, []byte("leader-question")) {
		n.asked++
		n.login = string(f.Login)
		if n.says != nil {
			return n.says()
		}
	}
	if f.Command == messages.HeartbeatResponse {
		return nil
	}
	refused := n.unknown && len(f.Login) > 0
	if !refused {
		if reply, ok := p.follow(l, n, f); ok {
			return reply
		}
	}
	switch {
	case f.Command == messages.IdentifyClient:
		return messages.Raw(messages.ClientIdentified, nil)
	case f.Command == messages.HeartbeatRequest:
		return messages.Raw(messages.HeartbeatResponse, nil)
	case refused:
		return messages.Raw(messages.NotAuthenticated, []byte("Not Authenticated"))
	case f.Command == messages.Ping:
		return messages.Raw(messages.Pong, nil)
	case n.strict && f.Command == messages.ReadEvent && len(f.Login) == 0:
		return messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventAccessDenied, nil, nil, "Access Denied"))
	case n.state == "Unknown":
		return messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()})
	case n.state == "Follower":
		info := &pb.LeaderInfo{ExternalTcpAddress: &n.hint, ExternalTcpPort: proto.Int32(1113), HttpAddress: &n.hint, HttpPort: proto.Int32(2113)}
		if p.secure != nil {
			info.ExternalSecureTcpAddress, info.ExternalSecureTcpPort = &n.hint, proto.Int32(1113)
		}
		b, err := proto.Marshal(info)
		if err != nil {
			p.t.Error(err)
		}
		return messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_NotLeader.Enum(), AdditionalInfo: b})
	case f.Command == messages.WriteEvents:
		return &messages.AppendCompleted{HasPosition: true, Prepare: 100, Commit: 100, HasCurrent: true}
	case f.Command == messages.ReadEvent:
		return messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventNoStream, nil, nil, ""))
	case f.Command == messages.ReadStreamEventsForward:
		return p.page(f)
	case f.Command == messages.ReadStreamEventsBackward:
		return emptyPage()
	}
	return messages.Raw(messages.BadRequest, []byte("not played"))
}

func (p *nodes) connect(opts ...eventstore.Option) *eventstore.Client {
	p.t.Helper()
	c, err := eventstore.Connect(p.t.Context(), p.target(), append([]eventstore.Option{eventstore.WithDialer(p.Dial)}, opts...)...)
	require.NoError(p.t, err)
	p.t.Cleanup(func() { require.NoError(p.t, c.Close()) })
	return c
}

// asked returns how many leader checks a node has received.
func (p *nodes) asked(name string) (count int) {
	p.set(func(n map[string]*playedNode) { count = n[name].asked })
	return count
}

// noReply makes a node ignore the leader check.
func noReply() messages.Request { return nil }

// writing is the time between two events of the stream. Events are written only while a node leads.
const writing = 50 * time.Millisecond

// playedConn is a connection to a node, with its subscriptions and consumers.
type playedConn struct {
	nc net.Conn

	mu      sync.Mutex            // guards the fields below and writes. It is locked before the mutex of nodes
	subs    map[messages.ID]int64 // the number of the next event for each
	members map[messages.ID]struct{}
}

func (l *playedConn) send(id messages.ID, r messages.Request) bool {
	b, err := messages.AppendFrame(nil, id, nil, r)
	if err != nil {
		panic(err)
	}
	_, err = l.nc.Write(b)
	return err == nil
}

// write adds events to the stream until the test ends, and sends them to the subscriptions and consumers.
func (p *nodes) write() {
	p.served.Go(func() {
		for {
			select {
			case <-p.stop:
				return
			case <-time.After(writing):
			}
			var lines []*playedConn
			var of []*playedNode
			p.mu.Lock()
			for _, n := range p.nodes {
				if n.paused || n.dead {
					continue
				}
				if n.state == "Leader" {
					p.written++
				}
				for _, l := range n.conns {
					lines, of = append(lines, l), append(of, n)
				}
			}
			p.mu.Unlock()
			for i, l := range lines {
				p.push(l, of[i])
			}
		}
	})
}

// push sends the new events over a connection. As on real servers, a node in the state Unknown has no new events, and
// only the leader keeps the consumers of groups.
func (p *nodes) push(l *playedConn, n *playedNode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.mu.Lock()
	state, written := n.state, p.written
	p.mu.Unlock()
	for id := range l.members {
		if state == "Leader" {
			l.send(id, messages.Of(messages.PersistentSubscriptionStreamEventAppeared, &pb.PersistentSubscriptionStreamEventAppeared{
				Event: &pb.ResolvedIndexedEvent{Event: playedEvent(written - 1)},
			}))
			continue
		}
		l.send(id, messages.Raw(messages.SubscriptionDropped, nil))
		delete(l.members, id)
	}
	if state == "Unknown" {
		return
	}
	for id := range l.subs {
		for ; l.subs[id] < written; l.subs[id]++ {
			l.send(id, messages.Of(messages.StreamEventAppeared, &pb.StreamEventAppeared{Event: &pb.ResolvedEvent{
				Event: playedEvent(l.subs[id]), CommitPosition: proto.Int64(0), PreparePosition: proto.Int64(0),
			}}))
		}
	}
}

// follow handles requests for subscriptions and groups, and returns false for all others. Both mutexes are locked.
func (p *nodes) follow(l *playedConn, n *playedNode, f messages.Frame) (reply messages.Request, ok bool) {
	switch f.Command {
	case messages.SubscribeToStream: // every node accepts this
		l.subs[f.ID] = p.written
		return messages.Of(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{
			LastCommitPosition: proto.Int64(0), LastEventNumber: new(p.written - 1),
		}), true
	case messages.ConnectToPersistentSubscription:
		if n.state != "Leader" {
			return nil, false
		}
		l.members[f.ID] = struct{}{}
		return messages.Of(messages.PersistentSubscriptionConfirmation, &pb.PersistentSubscriptionConfirmation{
			LastCommitPosition: proto.Int64(0), SubscriptionId: new("s::g"),
		}), true
	case messages.UnsubscribeFromStream:
		delete(l.subs, f.ID)
		delete(l.members, f.ID)
		return nil, true
	case messages.PersistentSubscriptionAckEvents:
		return nil, true
	}
	return nil, false
}

// page returns the reply to a read. The mutex is locked.
func (p *nodes) page(f messages.Frame) messages.Request {
	var read pb.ReadStreamEvents
	if err := (messages.Reply{Command: f.Command, Body: f.Body}).Unmarshal(&read); err != nil {
		p.t.Error(err)
	}
	from := read.GetFromEventNumber()
	to := min(from+int64(read.GetMaxCount()), p.written)
	page := &pb.ReadStreamEventsCompleted{
		Result: pb.ReadStreamEventsCompleted_Success.Enum(), NextEventNumber: new(max(from, to)), LastEventNumber: new(p.written - 1),
		IsEndOfStream: new(to == p.written || from > to), LastCommitPosition: proto.Int64(0),
	}
	for number := from; number < to; number++ {
		page.Events = append(page.Events, &pb.ResolvedIndexedEvent{Event: playedEvent(number)})
	}
	return messages.Of(messages.ReadStreamEventsForwardCompleted, page)
}

func playedEvent(number int64) *pb.EventRecord {
	stream, kind, format := "s", "t", int32(0)
	id := binary.BigEndian.AppendUint64(make([]byte, 8, 16), uint64(number%math.MaxInt64))
	return &pb.EventRecord{
		EventStreamId: &stream, EventNumber: &number, EventId: id, EventType: &kind, DataContentType: &format, MetadataContentType: &format,
		Data: []byte{},
	}
}

// leaderLoss is a way in which a cluster loses its leader.
type leaderLoss struct {
	name   string
	apply  func(n1 *playedNode)
	silent bool // the connection stays open, so that the client notices the loss only by heartbeats
	known  bool // the other nodes know at once that the leader is dead
}

var leaderLosses = []leaderLoss{
	{name: "killed", known: true, apply: nil},
	{name: "paused", apply: func(n *playedNode) { n.paused = true }, silent: true},
	{name: "partitioned away", apply: func(n *playedNode) { n.paused, n.away = true, true }, silent: true},
	{name: "steps down", apply: func(n *playedNode) { n.state, n.gossip = "Unknown", "Unknown n1, Slave n2 dead, Slave n3 dead" }},
	{name: "follows", apply: func(n *playedNode) { n.state, n.hint, n.gossip = "Follower", "n1", "Slave n1, Slave n2, Slave n3" }},
}

// detectionTime is the sum of the interval and the timeout of heartbeats. After this time the client notices that a
// server is silent.
const detectionTime = 3500 * time.Millisecond

// longestGossipPause is how long a secure client waits for its own node to name the leader, with the jitter.
const longestGossipPause = 4500 * time.Millisecond
