package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// seed is a node that can be asked for its gossip document.
type seed struct {
	addr string // host:port for the URL of the request
	dial string // the address to dial, which Config.Translate may have changed
	name string // the host for which the certificate must be valid; "" means the host in addr
}

// reply is the result of a gossip request to a node, or of a DNS lookup.
type reply struct {
	view // the node's description of the cluster; empty after a lookup or an error

	from  seed   // the node that replied
	seeds []seed // the nodes that a DNS lookup found; err is set too if some records were invalid
	err   error
}

// maxSeeds limits how many nodes we take from one DNS lookup. It also limits the combined list of configured and
// remembered nodes.
const maxSeeds = 256

// collectViews asks nodes for their views of the cluster, until isEnough accepts a view or no node or time is left. It
// returns at least one view, or an error. It never uses cached views.
func (g *Gossip) collectViews(ctx context.Context, isEnough func(view) bool) ([]view, error) {
	long := g.newLongRound()
	defer g.cache.stopExpecting(long)

	return g.runWithRepeats(ctx, long, isEnough)
}

// newLongRound returns a gossip round with the long timeout: each request may take the longer of Config.Timeout and
// Config.MaxTimeout.
func (g *Gossip) newLongRound() *gossipRound {
	return g.newRound(max(g.cfg.Timeout, g.cfg.MaxTimeout), new(busyNodes))
}

// runWithRepeats asks the nodes for their member lists, and updates what g knows about the servers' capabilities. The
// first attempt has a long timeout and asks each node only once. So while one of its requests hangs, it would miss a
// node that has just started. To find such a node, we run retries with a short timeout alongside it.
//
// It returns as soon as a retry succeeds, or the first attempt ends.
func (g *Gossip) runWithRepeats(ctx context.Context, long *gossipRound, isEnough func(view) bool) ([]view, error) {
	ctx, cancel := context.WithCancel(ctx)
	var short sync.WaitGroup
	var shortViews []view
	if g.cfg.MaxTimeout > g.cfg.Timeout {
		short.Go(func() {
			defer cancel()
			shortViews = g.repeatShortRounds(ctx, isEnough, long.busy)
		})
	}

	views, err := long.run(ctx, isEnough)
	cancel()
	short.Wait()

	views = append(views, shortViews...)
	if len(views) == 0 {
		return nil, err
	}

	last := views[len(views)-1]
	g.tcpNeedsOption.Store(last.tcpNeedsOption)
	g.whole.Store(last.writes.whole)
	g.ordered.Store(last.writes.ordered)
	return views, nil
}

// repeatShortRounds retries discovery once per Config.Timeout, until it gets a member list or ctx is done. It waits
// only that long for each node, because the first attempt is still running and gives slow nodes more time.
func (g *Gossip) repeatShortRounds(ctx context.Context, isEnough func(view) bool, busy *busyNodes) (views []view) {
	// Start the first retry slightly later than Config.Timeout. If a node answers the original request just in time, we
	// then send no needless requests.
	next := time.Now().Add(g.cfg.Timeout + g.cfg.Timeout/10)
	for len(views) == 0 && pause.For(ctx, time.Until(next)) == nil {
		next = time.Now().Add(g.cfg.Timeout)
		if g.cache.arrival() != nil { // some attempt has found the nodes overloaded, so skip this retry
			continue
		}

		short := g.newRound(g.cfg.Timeout, busy)
		views, _ = short.run(ctx, isEnough) // on failure, the caller reports the error of its own, first attempt
		g.cache.stopExpecting(short)
	}
	return views
}

// gossipRound is one round of gossip discovery. It asks the nodes for their views of the cluster, each at most once,
// and collects the replies.
type gossipRound struct {
	g              *Gossip
	requestTimeout time.Duration // timeout of each DNS lookup and request
	replies        chan reply
	running        int // number of lookups and requests in progress, each of which sends one reply

	waiting []seed        // the nodes that are still to be asked
	asked   map[seed]bool // the nodes that were asked, keyed by Gossip.requestKey
	named   []string      // addresses from the configuration or DNS, trusted to be in our cluster

	// busy holds the nodes that have not replied since we began a TLS handshake with them. Handshakes are what
	// overloads a node. So a discovery attempt shares this set with its retries, which mostly leave those nodes alone.
	busy *busyNodes
	// hasAskedBusy is set once we have asked one of the nodes in busy. We ask no second one, so as not to add load to
	// nodes that may be overloaded.
	hasAskedBusy bool

	views               []view
	failures            []error
	hasTemporaryFailure bool // at least one failure is temporary, so a later round may succeed
}

func (g *Gossip) newRound(requestTimeout time.Duration, busy *busyNodes) *gossipRound {
	return &gossipRound{
		g:              g,
		requestTimeout: requestTimeout,
		replies:        make(chan reply),
		busy:           busy,
		waiting:        g.seeds(),
		asked:          make(map[seed]bool),
		named:          slices.Clone(g.cfg.Seeds),
	}
}

// run asks the nodes and returns their views of the cluster. It starts with one node, and asks the next whenever a node
// replies or fails, or a fraction of Config.Timeout passes. It returns when isEnough accepts a view, when all nodes
// have replied or failed, or when it has a view and the time to wait for a better view has run out.
func (r *gossipRound) run(ctx context.Context, isEnough func(view) bool) ([]view, error) {
	requests, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for ; r.running > 0; r.running-- {
			<-r.replies
		}
	}()

	for _, lookUp := range r.g.lookUps() {
		r.start(requests, cancelable(lookUp))
	}

	start, timeout := time.Now(), r.g.cfg.Timeout
	var timeUp <-chan time.Time // once we have an unsatisfactory reply, ends the wait for a better one
	for next := r.askNext(requests); r.running > 0; next = r.askNext(requests) {
		select {
		case <-next:
		case <-timeUp:
			return r.views, nil
		case a := <-r.replies:
			r.running--
			isView := r.recordReply(&a)
			switch {
			case ctx.Err() != nil:
				return nil, r.failure(ctx)
			case isView && isEnough(a.view):
				return r.views, nil
			case isView && timeUp == nil:
				timeUp = time.After(timeLeft(start, timeout))
			}
		}
	}

	if len(r.views) == 0 {
		return nil, r.failure(ctx)
	}
	return r.views, nil
}

// timeLeft returns how long to wait for a better member list after the first one arrives. Normally that is the rest of
// the timeout. On a network so slow that none is left, the other nodes get a whole new timeout. Otherwise the first
// reply would always win, even an outdated one from a node that is cut off.
func timeLeft(start time.Time, timeout time.Duration) time.Duration {
	left := timeout - time.Since(start)
	if left <= 0 {
		return timeout
	}
	return left
}

// start runs a DNS lookup or a gossip request in a goroutine, which sends the result to r.replies.
func (r *gossipRound) start(ctx context.Context, request func(context.Context) reply) {
	r.running++
	go func() {
		ctx, cancel := context.WithTimeout(ctx, r.requestTimeout)
		defer cancel()
		r.replies <- request(ctx)
	}()
}

// askNext starts a request to a node that was not asked yet, unless the round is paused because the nodes are
// overloaded. The returned channel fires when it is time to call askNext again.
func (r *gossipRound) askNext(ctx context.Context) <-chan time.Time {
	mustWait := r.mustPause()
	for !mustWait && len(r.waiting) > 0 {
		node := r.waiting[0]
		r.waiting = r.waiting[1:]

		key := r.g.requestKey(node)
		isAdmitted := !r.asked[key] && r.admit(key)
		if isAdmitted {
			r.asked[key] = true
			r.start(ctx, func(ctx context.Context) reply { return r.ask(ctx, node, key) })
			return time.After(r.g.cfg.Timeout / time.Duration(max(10, len(r.asked)+len(r.waiting))))
		}
	}

	// We cannot ask anyone now, but check again soon even if no reply arrives. A node that we asked earlier may start
	// its TLS handshake in the meantime, and that can change our verdict on whether the nodes are overloaded.
	return time.After(busyDelay)
}

// recordReply records the result of a gossip request or a DNS lookup. It reports whether the result is a member list
// that we trust to describe our cluster.
func (r *gossipRound) recordReply(a *reply) (isView bool) {
	for _, found := range shuffled(a.seeds) {
		r.waiting = append(r.waiting, found)
		r.named = append(r.named, found.dial)
	}

	switch {
	case a.err != nil:
		// A DNS lookup can find some addresses and still report an error about invalid records. Do not count that error
		// as temporary. Whether a retry can help depends on how the nodes at those addresses answer.
		isPermanent := len(a.seeds) > 0 || errors.Is(a.err, ErrRefused)
		r.hasTemporaryFailure = r.hasTemporaryFailure || !isPermanent
		r.failures = append(r.failures, a.err)
	case len(a.members) == 0: // not a node's reply but a DNS result, whose addresses we queued above
	case slices.Contains(r.named, a.from.dial) || r.g.isSameCluster(a.from, a.view):
		r.views = append(r.views, a.view)
		return true
	default:
		r.hasTemporaryFailure = true
		r.failures = append(r.failures, fmt.Errorf("gossip from %s: this former member may belong to another cluster now, "+
			"so it is used only if the seeds or DNS name it", a.from.addr))
		delete(r.asked, r.g.requestKey(a.from)) // allow asking this node again, in case a DNS lookup returns it
	}
	return false
}

// failure returns the error for a discovery attempt that was canceled or got no usable member list. The error matches
// ErrNoGossip. It matches ErrRefused only if retrying is pointless.
func (r *gossipRound) failure(ctx context.Context) error {
	err := errors.Join(r.failures...)
	if err == nil && ctx.Err() == nil { // no node was asked, and no lookup has failed
		err = fmt.Errorf("no address was found for %s", r.g.dns)
	}
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = errors.Join(ctx.Err(), err)
	}

	// If even one node has a wrong port or TLS setting, err matches ErrRefused, which makes callers give up. Hide that
	// match if a retry could still succeed, for example because another node merely timed out.
	if r.hasTemporaryFailure || len(r.asked) == 0 || ctx.Err() != nil {
		err = hideRefused{err}
	}
	return fmt.Errorf("%w: %w", ErrNoGossip, err)
}

// requestKey returns the key that identifies a node, so that one round of requests does not ask it twice. The key
// contains the dialed address. Over HTTPS without a fixed ServerName, it also contains the host name to verify, because
// a certificate that is rejected for one name may be valid for another.
func (g *Gossip) requestKey(s seed) seed {
	if g.cfg.TLS == nil || g.cfg.TLS.ServerName != "" {
		return seed{dial: s.dial}
	}
	host, _, _ := net.SplitHostPort(s.addr) // each seed has a valid address
	return seed{dial: s.dial, name: cmp.Or(s.name, host)}
}

// hideRefused wraps an error so that it no longer matches ErrRefused. That keeps the client retrying when only some of
// the nodes have failed permanently.
type hideRefused struct{ error }

func (u hideRefused) Is(target error) bool { return target != ErrRefused && errors.Is(u.error, target) }

// seeds returns the configured nodes and the known members, in random order.
func (g *Gossip) seeds() []seed {
	var all []seed
	for _, addr := range g.cfg.Seeds {
		all = append(all, seed{addr: addr, dial: addr})
	}

	g.mu.Lock()
	all = append(all, g.known...)
	g.mu.Unlock()

	return shuffled(all)
}

// shuffled shuffles s in place and returns at most maxSeeds of its elements.
func shuffled(s []seed) []seed {
	rand.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s[:min(len(s), maxSeeds)]
}
