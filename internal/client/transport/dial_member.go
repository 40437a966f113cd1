package transport

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/conn"
)

// findFunc asks gossip for the address of a node.
type findFunc = func(context.Context) (string, error)

// dialMember dials a node of a cluster. find has named the node, and was called at askedAt. While the dial takes its
// time, dialMember calls find once in each GossipTimeout, if the search allows it, and also dials each other node that
// it names. So a node that hangs does not delay the client. The earlier dials go on, because on a slow network none
// would finish otherwise. It returns the first connection, or the error of the newest dial, with its address.
func (t *Transport) dialMember(
	ctx context.Context, addr string, askedAt time.Time, find findFunc, s *leaderSearch,
) (*conn.Conn, string, error) {
	ctx, cancel := context.WithCancel(ctx)
	d := memberDials{t: t, find: find, search: s, askedAt: askedAt, dialing: map[string]bool{}, results: make(chan dialResult)}
	defer d.discardRest()
	defer cancel()
	d.dial(ctx, addr)
	for {
		select {
		case <-d.askIfDue(ctx):
		case next := <-d.named:
			d.named = nil
			s.noteGossip()
			if next != "" && next != d.newest {
				t.reportFailure(d.newest, false)
				d.dial(ctx, next)
			}
		case r := <-d.results:
			delete(d.dialing, r.addr)
			c, err := r.report()
			if err != nil && ctx.Err() == nil {
				t.reportFailure(r.addr, false)
			}
			if err == nil || r.addr == d.newest {
				return c, r.addr, err
			}
		}
	}
}

// memberDials is the state of dialMember. Its goroutines change nothing, and only send their result.
type memberDials struct {
	t      *Transport
	find   findFunc
	search *leaderSearch

	newest  string          // the address that find has named last
	dialing map[string]bool // each sends one result
	results chan dialResult

	askedAt time.Time
	named   chan string // gets one address from find, or ""; nil unless find is running
}

func (d *memberDials) dial(ctx context.Context, addr string) {
	d.newest = addr
	if !d.dialing[addr] {
		d.dialing[addr] = true
		go func() { d.results <- d.t.dialAdvertised(ctx, addr) }()
	}
}

// askIfDue starts find if it is time for that, and otherwise returns when to look again. It waits for GossipTimeout
// after the start of the last request, and not after its reply, which may have been outdated already.
func (d *memberDials) askIfDue(ctx context.Context) <-chan time.Time {
	if d.named != nil || ctx.Err() != nil {
		return nil
	}
	left := d.t.GossipTimeout - time.Since(d.askedAt)
	if left > 0 {
		return time.After(left)
	}
	d.askedAt = time.Now()
	d.t.reportFailure(d.newest, true) // otherwise outdated gossip could name this node again
	if d.search.gossipWait() > 0 {
		return time.After(d.t.GossipTimeout)
	}
	named := make(chan string)
	d.named = named
	go func() {
		addr, err := d.find(ctx)
		if err != nil {
			addr = ""
		}
		named <- addr
	}()
	return nil
}

// discardRest waits for the goroutines, whose context has ended, and closes their connections.
func (d *memberDials) discardRest() {
	for range d.dialing {
		late := <-d.results
		c, err := late.report()
		if err == nil {
			c.Close()
		}
	}
	if d.named != nil {
		<-d.named
		d.search.noteGossip()
	}
}
