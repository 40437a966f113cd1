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

// processes knows which processes are alive. Each of them appends an event to the same stream every third of ttl. A process
// that has not done so for ttl is dead, and the others take over its shards. Each process uses only its own clock.
type processes struct {
	client *eventstore.Client
	stream string
	ttl    time.Duration
	self   process

	isExclusive bool // all other processes are dead, see Config.Exclusive

	// Only refresh and say use these fields:
	next      int64     // the number of the next event to read
	unapplied []process // from the events before next that are not in alive yet, because their read has failed halfway
	said      time.Time // the time before this process has appended its last event

	mu      sync.Mutex // guards the fields below
	alive   map[string]process
	dead    map[string]bool // processes that were alive before
	err     error           // why the last refresh has failed, or nil
	rounds  int             // how often refresh has succeeded
	lives   int             // how often this process has begun to be alive
	aliveBy time.Time       // until then, no other process sees this one as dead
}

// process is the data of the events.
type process struct {
	Name   string   `json:"process"`
	Sides  []string `json:"sides"`
	Shards int      `json:"shards"`
	Ended  bool     `json:"ended,omitempty"`

	heard    time.Time
	isLogged bool // logWaits has named the process since then
}

// run calls refresh until ctx ends, and notify when processes have come or gone.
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
		_ = pause.For(ctx, min(poll, p.ttl/10))
	}
}

// logWaits names the processes for whose leases this one may be waiting. At the start these are all others, because one that has just
// crashed looks alive. Later they are those that have missed their turn to say that they are alive.
func (p *processes) logWaits(ctx context.Context) {
	var others []process
	p.mu.Lock()
	isFirst := p.rounds == 1
	for name, other := range p.alive {
		isLate := time.Since(other.heard) > p.ttl/3*2
		if name != p.self.Name && !other.isLogged && (isFirst || isLate) {
			other.isLogged = isLate
			p.alive[name] = other
			others = append(others, other)
		}
	}
	p.mu.Unlock()
	log := p.client.Logger()
	for _, other := range others {
		about := []slog.Attr{slog.String("process", other.Name), slog.String("lease_ends_in", time.Until(other.heard.Add(p.ttl)).Round(p.ttl/100).String())}
		if other.isLogged {
			log.LogAttrs(ctx, slog.LevelWarn, "a process has not renewed its lease; its read side shards wait until the lease expires", about...)
		} else {
			log.LogAttrs(ctx, slog.LevelInfo, "another process holds a read side lease; if it has crashed, its shards wait until the lease expires", about...)
		}
	}
}

// problem returns why this process cannot say that it is alive, or nil.
func (p *processes) problem() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// refresh says that this process is alive if that is due, and reads what the others have said. It returns whether processes
// have come or gone.
func (p *processes) refresh(ctx context.Context) (changed bool, err error) {
	if now := time.Now(); now.Sub(p.said) >= p.ttl/3 {
		if err := p.say(ctx, false); err != nil {
			return false, err
		}
		p.said = now
		p.mu.Lock()
		if time.Now().After(p.aliveBy) {
			p.lives++
		}
		p.aliveBy = now.Add(p.ttl)
		p.mu.Unlock()
	}
	for e, err := range p.client.ReadStream(ctx, p.stream, eventstore.At(p.next), eventstore.RawLinks(), eventstore.RequireLeader(true)) {
		if err != nil {
			return false, err
		}
		p.next = e.Event.Number + 1
		var other process
		if json.Unmarshal(e.Event.Data, &other) == nil && other.Name != "" { // somebody else may write to the stream
			other.heard = e.Event.Created
			other.Ended = other.Ended || p.isExclusive && other.Name != p.self.Name
			p.unapplied = append(p.unapplied, other)
		}
	}

	heard := p.unapplied
	p.unapplied = nil

	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rounds++
	for _, other := range heard {
		// The clock of the server says how much older an event is than the newest one. At the start, most events are old.
		newest := heard[len(heard)-1].heard
		other.heard = now.Add(min(0, other.heard.Sub(newest)))
		_, isKnown := p.alive[other.Name]
		changed = changed || isKnown == other.Ended
		p.alive[other.Name] = other
		delete(p.dead, other.Name)
	}
	for name, other := range p.alive {
		if other.Ended || now.Sub(other.heard) > p.ttl {
			delete(p.alive, name)
			p.dead[name] = true
			changed = true
		}
	}
	if len(p.dead) > 10_000 {
		clear(p.dead) // This only makes it take a little longer to acquire their leases.
	}
	return changed, nil
}

// say appends an event for this process.
func (p *processes) say(ctx context.Context, ended bool) error {
	self := p.self
	self.Ended = ended
	written, err := p.client.AppendOne(ctx, p.stream, eventstore.Any, eventstore.JSONEvent("process", self))
	if err == nil && int64(written.Last) < p.next {
		p.next = int64(written.Last)
		p.client.Logger().LogAttrs(ctx, slog.LevelWarn,
			"the event store has lost events, for example through a restored backup; read models may still reflect them", slog.String("stream", p.stream))
	}
	if err == nil && (p.said.IsZero() || written.Last%keptValues == 0) {
		bookkeeping.Limit(ctx, p.client, p.stream, 1000)
	}
	return err
}

// life returns a number that changes when other processes may have seen this one as dead. It is 0 while that can happen soon.
func (p *processes) life() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Until(p.aliveBy) < p.ttl/2 {
		return 0
	}
	return p.lives
}

// find returns whether a process is alive or dead. A new one can be neither. round is how often this process has read what the
// others have said.
func (p *processes) find(name string) (isAlive, isDead bool, round int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, isAlive = p.alive[name]
	return isAlive, p.dead[name] || p.isExclusive && name != p.self.Name, p.rounds
}

// owners returns the process that works on each shard of a read side, or "". The processes claim no shards, so that those of
// earlier releases come to the same result.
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
	owners := make([]string, p.self.Shards)
	for i, shards := range shares.Plan(p.self.Shards, make([][]int, len(names))) {
		for _, number := range shards {
			owners[number] = names[i]
		}
	}
	return owners
}

// withShards returns a process that has this number of shards, or "".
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
