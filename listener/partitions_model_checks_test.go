package listener_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// counterRow counts the events of all keys.
const counterRow = "counter"

// modelEvent is an event that the model has written.
type modelEvent struct {
	key      string
	index    int // among the events of its key
	isPoison bool
	stream   string
	number   int64
}

func (e *modelEvent) isIn(rows map[string]string) bool {
	return strings.Contains(rows[e.key]+" ", fmt.Sprint(" ", e.index, " "))
}

// lostRows were removed by a reset or a restore.
type lostRows struct {
	at   time.Time
	rows map[string]string
}

// handlerCall is a call of a handler that has not returned.
type handlerCall struct {
	instance  *modelInstance
	key       string
	startedAt time.Time
	isReplay  bool
	err       func() error // of its context
}

// isAbandoned reports whether the process has died, or was away for so long that it has lost its lease.
func (c *handlerCall) isAbandoned() bool {
	isLate := c.err() != nil && c.instance.wasDelayedSince(c.startedAt.Add(-modelTTL))
	return isLate || c.instance.isDead.Load()
}

// modelPause lasts from the return of Pause until the call of Resume.
type modelPause struct {
	instance *modelInstance
	called   time.Time
}

func (r *partitionRun) record(format string, args ...any) {
	r.t.Logf("%s %s", time.Now().Format("04:05.000"), fmt.Sprintf(format, args...))
}

func (r *partitionRun) fail(format string, args ...any) {
	r.findingsMu.Lock()
	defer r.findingsMu.Unlock()
	if r.findings[format] == nil { // the later ones of a kind tend to follow from the first
		r.findings[format] = fmt.Errorf(format, args...)
		r.record("WRONG: %v", r.findings[format])
	}
}

func (r *partitionRun) rows() (rows map[string]string) {
	r.db.between(func() { rows = r.db.data.values }) // a commit replaces the map
	return rows
}

func (r *partitionRun) written() []modelEvent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.events
}

// recordLoss checks rows that are about to be removed.
func (r *partitionRun) recordLoss(rows map[string]string) {
	r.checkRows(rows)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.losses = append(r.losses, lostRows{time.Now(), maps.Clone(rows)})
}

// mayBeSkipped reports whether an event may come after later ones.
func (r *partitionRun) mayBeSkipped(e *modelEvent) bool { return e.isPoison && r.skips() }

// checkRows checks that each row has the first events of its key, once and in order, and that the counter agrees.
func (r *partitionRun) checkRows(rows map[string]string) {
	ordered, skippable := make(map[string][]string), make(map[string][]string)
	for _, e := range r.written() {
		if r.mayBeSkipped(&e) {
			skippable[e.key] = append(skippable[e.key], strconv.Itoa(e.index))
		} else {
			ordered[e.key] = append(ordered[e.key], strconv.Itoa(e.index))
		}
	}
	count := 0
	for _, key := range modelKeys {
		row := strings.Fields(rows[key])
		count += len(row)
		if len(slices.Compact(slices.Sorted(slices.Values(row)))) != len(row) {
			r.fail("the row %s has an event twice:%s", key, rows[key])
			continue
		}
		row = slices.DeleteFunc(row, func(index string) bool { return slices.Contains(skippable[key], index) })
		if !slices.Equal(row, ordered[key][:len(row)]) {
			r.fail("the row %s has a gap or a wrong order:%s", key, rows[key])
		}
	}
	counter, _ := strconv.Atoi(rows[counterRow])
	if counter != count {
		r.fail("the counter is %d after %d events", counter, count)
	}
}

// checkConfirmed checks that events are in the rows, or were at some time since the given one.
func (r *partitionRun) checkConfirmed(what string, events []modelEvent, since time.Time) {
	states := []map[string]string{r.rows()}
	r.mu.Lock()
	for _, loss := range r.losses {
		if !loss.at.Before(since) {
			states = append(states, loss.rows)
		}
	}
	r.mu.Unlock()
	for _, e := range events {
		if !slices.ContainsFunc(states, e.isIn) {
			r.fail("%s has confirmed the unhandled event %d of %s; the row is%s", what, e.index, e.key, states[0][e.key])
			return
		}
	}
}

func (r *partitionRun) catchUp(ctx context.Context, p *modelInstance) error {
	startedAt := time.Now()
	events := slices.DeleteFunc(slices.Clone(r.written()), func(e modelEvent) bool { return r.mayBeSkipped(&e) })
	err := p.CatchUp(context.WithValue(ctx, probeKey{}, true))
	if err == nil {
		r.checkConfirmed("CatchUp of "+p.name, events, startedAt)
	}
	return err
}

func (r *partitionRun) waitFor(ctx context.Context, p *modelInstance, e modelEvent) {
	since := time.Now().Add(-modelTTL / 2) // an instance needs a moment to notice a reset or a restore
	if p.WaitFor(context.WithValue(ctx, probeKey{}, true), e.stream, e.number) != nil {
		return
	}
	if p.wasDelayedSince(since) {
		since = time.Time{}
	}
	r.checkConfirmed("WaitFor of "+p.name, []modelEvent{e}, since)
}

// beginCall checks that a handler may be called now.
func (r *partitionRun) beginCall(ctx context.Context, p *modelInstance, e *eventstore.ResolvedEvent) (end func()) {
	key := e.Event.Type[:1]
	call := &handlerCall{p, key, time.Now(), e.Original().Stream == listener.SkippedStream("l"), ctx.Err}
	r.mu.Lock()
	defer r.mu.Unlock()
	for other := range r.calls {
		if other.key == key && r.excludes(call, other) && r.excludes(other, call) {
			r.fail("%s and %s handle %s at the same time", other.instance.name, p.name, key)
		}
	}
	if r.pause != nil && r.binds(r.pause, p) {
		r.fail("%s handles %s although %s has paused", p.name, key, r.pause.instance.name)
	}
	r.calls[call], r.handlers[key] = true, p
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.calls, call)
	}
}

// excludes reports whether a call keeps another away from its key. A replay has no lease, and only pauses the others.
func (r *partitionRun) excludes(call, other *handlerCall) bool {
	if r.hasTransactions() || call.isAbandoned() {
		return false
	}
	return !call.isReplay || r.binds(&modelPause{call.instance, call.startedAt}, other.instance)
}

// binds reports whether an instance must observe the pause. One that was away for long counts as dead until its next look.
func (r *partitionRun) binds(pause *modelPause, p *modelInstance) bool {
	isPresent := func(p *modelInstance) bool {
		return p.hasPartitions && p.isUp() && !p.wasDelayedSince(pause.called.Add(-modelTTL))
	}
	return isPresent(pause.instance) && isPresent(p) && time.Since(r.lateMemberWrite) > modelTTL/3
}

// owners returns the instance that has last handled an event of each partition.
func (r *partitionRun) owners() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	owners := make([]string, r.partitions)
	for key, p := range r.handlers {
		if r.cfg.Key == nil {
			key = "order-" + key
		}
		number := int(crc32.ChecksumIEEE([]byte(key))) % r.partitions
		if owners[number] != "" && owners[number] != p.name {
			r.fail("the shares overlap: %s and %s have partition %d", owners[number], p.name, number)
		}
		owners[number] = p.name
	}
	return owners
}

func (r *partitionRun) checkShares(owners []string) {
	shares := make(map[string]int)
	for _, p := range r.up() {
		shares[p.name] = 0
	}
	for _, name := range owners {
		shares[name]++
	}
	sizes := slices.Collect(maps.Values(shares))
	if len(shares) != len(r.up()) || slices.Max(sizes)-slices.Min(sizes) > 1 {
		r.fail("the shares are uneven: %v", shares)
	}
}
