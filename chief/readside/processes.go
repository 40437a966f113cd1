package readside

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// processes tracks which processes are alive. Each process appends a heartbeat to a shared stream three times per ttl.
// A process without a heartbeat for a whole ttl counts as dead, and the others take over its shards. The clocks of the
// processes need not agree, because each process measures the ttl itself.
type processes struct {
	client *eventstore.Client
	stream string
	ttl    time.Duration
	self   process

	isExclusive bool // set by Config.Exclusive: assume that no other process is running

	// Only the code that sends and reads heartbeats uses these fields, so they need no lock.
	next      int64     // the event number of the next heartbeat to read
	unapplied []process // heartbeats that were read but not applied yet, kept in case the read fails halfway
	lastSent  time.Time // when this process started to send its last successful heartbeat

	mu         sync.Mutex // guards the fields below
	alive      map[string]process
	dead       map[string]bool // the processes that have exited or stopped sending heartbeats
	err        error           // why the last attempt to send and read heartbeats failed, or nil
	rounds     int             // how often the heartbeats have been read successfully
	epoch      int             // increases at our first heartbeat, and whenever our heartbeats resume too late
	aliveUntil time.Time       // when our last heartbeat expires; until then, the others consider us alive
}

// process is the JSON payload of a heartbeat. It describes the process that sent it.
type process struct {
	Name   string   `json:"process"`
	Sides  []string `json:"sides"`
	Shards int      `json:"shards"`
	Ended  bool     `json:"ended,omitempty"`

	sentAt   time.Time // when the heartbeat was sent
	isLogged bool      // we have already warned that the next heartbeat is overdue
}

// run sends and reads heartbeats until ctx is done. It calls notify whenever a process joins or leaves.
func (p *processes) run(ctx context.Context, notify func()) {
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, p.ttl/2)
		changed, err := p.refresh(limited)
		cancel()

		p.mu.Lock()
		p.err = err
		p.mu.Unlock()

		if changed {
			notify()
		}
		if err == nil {
			p.logWaits(ctx)
		}
		_ = pause.For(ctx, min(pollInterval, p.ttl/10))
	}
}

// logWaits logs the other processes that may have crashed, to tell the operator why their work is on hold. Normally,
// these are the ones with an overdue heartbeat. At startup it logs all of them, because one may be our own crashed
// predecessor, whose last heartbeat is still fresh.
func (p *processes) logWaits(ctx context.Context) {
	var others []process
	p.mu.Lock()
	isFirst := p.rounds == 1
	for name, other := range p.alive {
		isLate := time.Since(other.sentAt) > p.ttl/3*2
		if name != p.self.Name && !other.isLogged && (isFirst || isLate) {
			other.isLogged = isLate
			p.alive[name] = other
			others = append(others, other)
		}
	}
	p.mu.Unlock()

	log := p.client.Logger()
	for _, other := range others {
		attrs := []slog.Attr{slog.String("process", other.Name), slog.String("lease_ends_in", time.Until(other.sentAt.Add(p.ttl)).Round(p.ttl/100).String())}
		if other.isLogged {
			log.LogAttrs(ctx, slog.LevelWarn, "a process has not renewed its lease; its read side shards wait until the lease expires", attrs...)
		} else {
			log.LogAttrs(ctx, slog.LevelInfo, "another process holds a read side lease; if it has crashed, its shards wait until the lease expires", attrs...)
		}
	}
}

// lastError returns the error of the last attempt to send and read heartbeats, or nil if it succeeded.
func (p *processes) lastError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// refresh sends a heartbeat if one is due, and reads all new heartbeats. It reports whether a process has joined or
// left.
func (p *processes) refresh(ctx context.Context) (changed bool, err error) {
	if now := time.Now(); now.Sub(p.lastSent) >= p.ttl/3 {
		if err := p.sendHeartbeat(ctx, false); err != nil {
			return false, err
		}
		p.lastSent = now
		p.mu.Lock()
		if time.Now().After(p.aliveUntil) {
			p.epoch++
		}
		p.aliveUntil = now.Add(p.ttl)
		p.mu.Unlock()
	}

	for e, err := range p.client.ReadStream(ctx, p.stream, eventstore.At(p.next), eventstore.RawLinks(), eventstore.RequireLeader(true)) {
		if err != nil {
			return false, err
		}

		p.next = e.Event.Number + 1
		// Ignore events that are not heartbeats, because another program may write to the stream.
		var other process
		if json.Unmarshal(e.Event.Data, &other) == nil && other.Name != "" {
			other.sentAt = e.Event.Created
			other.Ended = other.Ended || p.isPresumedDead(other.Name)
			p.unapplied = append(p.unapplied, other)
		}
	}

	heartbeats := p.unapplied
	p.unapplied = nil

	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rounds++

	for _, other := range heartbeats {
		// Convert the server's timestamp to our clock by treating the newest heartbeat as sent just now. This keeps the
		// old heartbeats that we read at startup from looking fresh.
		newest := heartbeats[len(heartbeats)-1].sentAt
		other.sentAt = now.Add(min(0, other.sentAt.Sub(newest)))
		_, isKnown := p.alive[other.Name]
		changed = changed || isKnown == other.Ended
		p.alive[other.Name] = other
		delete(p.dead, other.Name)
	}

	for name, other := range p.alive {
		if other.Ended || now.Sub(other.sentAt) > p.ttl {
			delete(p.alive, name)
			p.dead[name] = true
			changed = true
		}
	}
	if len(p.dead) > 10_000 {
		clear(p.dead) // limit memory use; at worst, we wait a bit longer for a forgotten process's lease
	}
	return changed, nil
}

// sendHeartbeat appends a heartbeat for this process. If ended is true, the heartbeat announces that the process is
// exiting.
func (p *processes) sendHeartbeat(ctx context.Context, ended bool) error {
	self := p.self
	self.Ended = ended
	written, err := p.client.AppendOne(ctx, p.stream, eventstore.Any, eventstore.JSONEvent("process", self))
	if err != nil {
		return err
	}

	if int64(written.Last) < p.next {
		p.next = int64(written.Last)
		p.client.Logger().LogAttrs(ctx, slog.LevelWarn,
			"the event store has lost events, for example through a restored backup; read models may still reflect them", slog.String("stream", p.stream))
	}

	if p.lastSent.IsZero() || written.Last%keptValues == 0 {
		bookkeeping.Limit(ctx, p.client, p.stream, 1000)
	}
	return nil
}

// currentEpoch returns a number that changes whenever our heartbeats have lapsed, so that others may have taken our
// leases. It returns 0 if our leases have less than half of the ttl left, which is too little to start work safely.
func (p *processes) currentEpoch() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Until(p.aliveUntil) < p.ttl/2 {
		return 0
	}
	return p.epoch
}

// find reports whether the named process is known to be alive or known to be dead. Both can be false if we have not
// seen a heartbeat from it yet. round is the number of times that we have read the heartbeats.
func (p *processes) find(name string) (isAlive, isDead bool, round int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, isAlive = p.alive[name]
	return isAlive, p.dead[name] || p.isPresumedDead(name), p.rounds
}

// isPresumedDead reports whether to treat a process as dead without waiting. In exclusive mode, all but ours are.
func (p *processes) isPresumedDead(name string) bool { return p.isExclusive && name != p.self.Name }

// owners returns the name of the process that should run each shard of a read side, or "" if no process can.
func (p *processes) owners(side string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()

	var names []string
	for name, other := range p.alive {
		if slices.Contains(other.Sides, side) && other.Shards == p.self.Shards {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	// Assign the shards from scratch, ignoring who runs them now. Older releases do that, and all processes must agree.
	owners := make([]string, p.self.Shards)
	for i, shards := range shares.Plan(p.self.Shards, make([][]int, len(names))) {
		for _, number := range shards {
			owners[number] = names[i]
		}
	}
	return owners
}

// withShards returns the name of a live process that is configured with the given number of shards, or "".
func (p *processes) withShards(shards int) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, other := range p.alive {
		if other.Shards == shards {
			return name
		}
	}
	return ""
}
