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
	view         // the node's description of the cluster; empty after a lookup or an error
	from  seed   // the node that replied
	seeds []seed // the nodes that a DNS lookup found; err is set too if some records were invalid
	err   error
}

// maxSeeds limits the nodes that we take from one DNS lookup, and the combined list of configured and remembered nodes.
const maxSeeds = 256

// collectViews asks nodes for their member lists until isEnough accepts one, all have answered, or time runs out. It
// returns at least one list, or an error. Unlike recentViews, it always sends its own requests and ignores the cache.
func (g *Gossip) collectViews(ctx context.Context, isEnough func(view) bool) ([]view, error) {
	long := g.newLongRound()
	defer g.cache.stopExpecting(long)
	return g.runWithRepeats(ctx, long, isEnough)
}

func (g *Gossip) newLongRound() *gossipRound {
	return g.newRound(max(g.cfg.Timeout, g.cfg.MaxTimeout), new(busyNodes))
}

// runWithRepeats asks the nodes for their member lists, and records which features the servers have.
//
// It asks each node once, with a long timeout. Meanwhile, it keeps asking again with a short timeout. Otherwise,
// waiting for one hung node would make us miss another that has just come up. It returns when the long attempt ends or
// a short one succeeds.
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

// repeatShortRounds asks the nodes for the member list every Config.Timeout, until it gets one or ctx is done.
func (g *Gossip) repeatShortRounds(ctx context.Context, isEnough func(view) bool, busy *busyNodes) (views []view) {
	// Start the first retry 10% late. The caller has just sent the same requests, and a reply that takes almost exactly
	// Config.Timeout should still arrive in time to save us the retry.
	next := time.Now().Add(g.cfg.Timeout + g.cfg.Timeout/10)
	for len(views) == 0 && pause.For(ctx, time.Until(next)) == nil {
		next = time.Now().Add(g.cfg.Timeout)
		if g.cache.arrival() != nil { // skip this retry, because overloaded nodes are still working on our requests
			continue
		}

		// Use a short timeout. A slow node can still answer the caller's original request, which has a long one.
		short := g.newRound(g.cfg.Timeout, busy)
		views, _ = short.run(ctx, isEnough) // ignore the error, because the caller reports that of its own attempt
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

	busy         *busyNodes // the nodes that are still working on a request; shared with concurrent rounds
	hasAskedBusy bool       // we have asked one of the busy nodes again, which is allowed once per round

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
	var timeUp <-chan time.Time // once we have an unsatisfactory reply, limits the wait for a better one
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

// timeLeft returns how long to wait for the other nodes after one has sent an unsatisfactory member list, such as one
// without a leader. That node may be cut off and out of date, so the others must get a chance. If its reply has used up
// the whole timeout, as on a slow network, the timeout starts over.
func timeLeft(start time.Time, timeout time.Duration) time.Duration {
	left := timeout - time.Since(start)
	if left <= 0 {
		return timeout
	}
	return left
}

func (r *gossipRound) start(ctx context.Context, request func(context.Context) reply) {
	r.running++
	go func() {
		ctx, cancel := context.WithTimeout(ctx, r.requestTimeout)
		defer cancel()
		r.replies <- request(ctx)
	}()
}

// askNext requests the member list from a node that was not asked yet, unless the cluster seems overloaded. The
// returned channel fires when it is time to call askNext again.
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

	// There is no node to ask right now. Have the caller come back soon anyway, so that we recheck for overload.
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
		// Decide whether this error is worth a retry. A DNS lookup that failed only in part is not, because it still
		// gave us some addresses (a.seeds) to ask.
		isPermanent := len(a.seeds) > 0 || errors.Is(a.err, ErrRefused)
		r.hasTemporaryFailure = r.hasTemporaryFailure || !isPermanent
		r.failures = append(r.failures, a.err)
	case len(a.members) == 0: // a successful DNS lookup, whose addresses we have queued above
	case slices.Contains(r.named, a.from.dial) || r.g.isSameCluster(a.from, a.view):
		r.views = append(r.views, a.view)
		return true
	default:
		r.hasTemporaryFailure = true
		r.failures = append(r.failures, fmt.Errorf("gossip from %s: this former member may belong to another cluster now, "+
			"so it is used only if the seeds or DNS name it", a.from.addr))
		// Forget that we asked this node. If DNS later confirms that it is ours, we want to ask it again.
		delete(r.asked, r.g.requestKey(a.from))
	}
	return false
}

// failure returns the error for a discovery attempt that was canceled or got no usable member list. The error matches
// ErrNoGossip. It matches ErrRefused only if retrying is pointless.
func (r *gossipRound) failure(ctx context.Context) error {
	err := errors.Join(r.failures...)
	if err == nil && ctx.Err() == nil { // there are no errors to report, which means that we found no node to ask
		err = fmt.Errorf("no address was found for %s", r.g.dns)
	}
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = errors.Join(ctx.Err(), err)
	}

	// If a retry could succeed, keep the error from matching ErrRefused, because that makes callers give up. Say one
	// node has a wrong TLS setting and another merely timed out. The second node is still worth a retry.
	if r.hasTemporaryFailure || len(r.asked) == 0 || ctx.Err() != nil {
		err = hideRefused{err}
	}
	return fmt.Errorf("%w: %w", ErrNoGossip, err)
}

// requestKey returns the key that identifies a node, so that we do not ask it twice. That is normally its address. If
// TLS verifies the node's host name, the key includes the name, because one name may fail where another succeeds.
func (g *Gossip) requestKey(s seed) seed {
	if g.cfg.TLS == nil || g.cfg.TLS.ServerName != "" {
		return seed{dial: s.dial}
	}
	host, _, _ := net.SplitHostPort(s.addr) // each seed has a valid address
	return seed{dial: s.dial, name: cmp.Or(s.name, host)}
}

// hideRefused wraps an error so that errors.Is does not find ErrRefused in it. Clients stop retrying on ErrRefused.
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
