package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"
)

// seed is a node that can be asked for its gossip document.
type seed struct {
	addr string // host:port in the URL
	dial string // address to dial, which Config.Translate may have changed
	name string // host for which the certificate must be; "" for that of addr
}

// reply is the result of asking a node, or of a DNS lookup.
type reply struct {
	members []Member // not empty if a node has replied
	seeds   []seed   // from a lookup. They can come with an error: the resolver of Go returns one for an invalid record
	err     error
}

// maxSeeds limits the number of nodes from one lookup.
const maxSeeds = 256

// surveyNodes asks nodes for their gossip documents. It starts with one node, and asks the next one when a node has
// replied or failed, or after a part of the timeout. It calls use with the members in each document. It returns when
// use returns true, when all nodes have replied or failed, or after the timeout. If there is no document at the
// timeout, it waits for the first one.
func (g *Gossip) surveyNodes(ctx context.Context, use func([]Member) (enough bool)) error {
	surveyCtx, cancel := context.WithCancel(ctx)
	replies, running := make(chan reply), 0 // each running goroutine sends one reply
	defer func() {
		cancel()
		for ; running > 0; running-- {
			<-replies
		}
	}()
	seeds := g.seeds()
	asked := make(map[seed]struct{})
	lookUps := g.lookUps()
	for _, lookUp := range lookUps {
		running++
		go func() { replies <- lookUp(surveyCtx) }()
	}
	atOnce := make(chan time.Time)
	close(atOnce)
	var next <-chan time.Time = atOnce // ready when the next node is to be asked
	overall := time.NewTimer(g.cfg.Timeout)
	defer overall.Stop()
	var failures []error
	hasReply, timedOut, allRefused := false, false, true
	for running > 0 || len(seeds) > 0 {
		var nextStep <-chan time.Time
		if len(seeds) > 0 {
			nextStep = next
		}
		select {
		case <-nextStep:
			s := seeds[0]
			seeds = seeds[1:]
			next = time.After(g.cfg.Timeout / time.Duration(max(10, len(asked)+len(seeds)+1)))
			if _, twice := asked[g.requestKey(s)]; twice {
				next = atOnce
				continue
			}
			asked[g.requestKey(s)] = struct{}{}
			running++
			go func() { replies <- g.askNode(surveyCtx, s) }()
			continue
		case <-overall.C:
			if timedOut = true; hasReply {
				return nil
			}
			continue
		case a := <-replies:
			running--
			seeds = append(seeds, shuffled(a.seeds)...)
			switch {
			case a.err != nil:
				// A lookup that has found nodes does not hide that all of them refuse.
				allRefused = allRefused && (len(a.seeds) > 0 || errors.Is(a.err, ErrRefused))
				failures = append(failures, a.err)
			case len(a.members) > 0:
				if hasReply = true; use(a.members) || timedOut {
					return nil
				}
			}
			next = atOnce
		}
		if ctx.Err() != nil {
			break
		}
	}
	if hasReply && ctx.Err() == nil {
		return nil
	}
	err := errors.Join(failures...)
	if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		err = errors.Join(ctx.Err(), err)
	}
	if !allRefused || len(asked) == 0 || ctx.Err() != nil { // the next attempt may succeed
		err = hideRefused{err}
	}
	return fmt.Errorf("%w: %w", ErrNoGossip, err)
}

// requestKey is equal for two seeds if asking one is as good as asking the other. Over HTTPS, a node whose certificate is
// refused for one name can still be asked under another.
func (g *Gossip) requestKey(s seed) seed {
	if g.cfg.TLS == nil || g.cfg.TLS.ServerName != "" {
		return seed{dial: s.dial}
	}
	host, _, _ := net.SplitHostPort(s.addr) // each seed has a valid address
	return seed{dial: s.dial, name: cmp.Or(s.name, host)}
}

// hideRefused wraps an error so that it does not match ErrRefused, because not all nodes have refused.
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

func shuffled(s []seed) []seed {
	rand.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s[:min(len(s), maxSeeds)]
}

// lookUps returns the DNS lookups to make. Over HTTPS, the certificate must be for the name that is looked up, and not
// for the result, because DNS is not protected.
func (g *Gossip) lookUps() (all []func(context.Context) reply) {
	if g.dns == "" {
		return nil
	}
	records, name, isService := "_eventstore._tcp."+g.dns, g.dns, strings.HasPrefix(g.dns, "_")
	if isService {
		records = g.dns
		for strings.HasPrefix(name, "_") {
			_, name, _ = strings.Cut(name, ".")
		}
	}
	if !isService {
		all = append(all, func(ctx context.Context) reply {
			ctx, cancel := context.WithTimeout(ctx, g.cfg.Timeout)
			defer cancel()
			addrs, err := g.cfg.Lookup(ctx, g.dns)
			var a reply
			if err != nil {
				a.err = fmt.Errorf("resolve %s: %w", g.dns, err)
			}
			for _, addr := range addrs {
				addr = net.JoinHostPort(addr, g.port)
				a.seeds = append(a.seeds, seed{addr: addr, dial: addr, name: name})
			}
			return a
		})
	}
	if g.cfg.LookupSRV != nil {
		all = append(all, func(ctx context.Context) reply {
			ctx, cancel := context.WithTimeout(ctx, g.cfg.Timeout)
			defer cancel()
			found, err := g.cfg.LookupSRV(ctx, records)
			var a reply
			if err != nil && (isService || len(found) > 0) { // most other names have no SRV records
				a.err = fmt.Errorf("resolve %s: %w", records, err)
			}
			for _, r := range found {
				addr := net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port)))
				a.seeds = append(a.seeds, seed{addr: addr, dial: addr, name: name})
			}
			return a
		})
	}
	return all
}
