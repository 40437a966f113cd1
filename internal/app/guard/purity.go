package guard

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// This file detects a bug in application code: a function that should compute a new state from an event, but modifies
// the old state in place. That corrupts the cache. For example, the balance cached from before a deposit would already
// include it, so the deposit would count twice.

const (
	// purityBudget limits the cost of checking whether applying an event mutates the old state. Once this many fields
	// and elements have been hashed for an event type, most checks for that type are skipped.
	purityBudget = 5_000
	// smallState is the size, in fields and elements, up to which a state is checked for mutation on every write.
	smallState = 500
	// checkCost is the overhead of one mutation check. Like all costs here, it is measured in fields hashed.
	checkCost = 16
	// maxEventTypes caps the map that holds a counter per event type, because streams can contain any number of types.
	maxEventTypes = 1_000
)

// Purity watches a function that computes states. A nil Purity watches nothing. It is safe for concurrent use.
type Purity struct {
	name     string // the name of the watched function, for the error message
	onChange func(error)
	isStrict bool

	spent   atomic.Pointer[map[string]*atomic.Int64] // the cost of checks, by event type; copied on write under mu
	changed atomic.Pointer[error]

	mu    sync.Mutex
	freed sync.Cond       // signals that a stream was removed from the busy map
	busy  map[string]bool // the streams for which a call is in progress
}

// NewPurity returns nil if no function can change a state of type t in place. onChange is called once, at the first
// change. A strict Purity checks every call.
func NewPurity(t reflect.Type, name string, isStrict bool, onChange func(error)) *Purity {
	if !canBeShared(t) {
		return nil
	}
	p := &Purity{name: name, onChange: onChange, isStrict: isStrict, busy: make(map[string]bool)}
	p.freed.L = &p.mu
	p.spent.Store(new(map[string]*atomic.Int64))
	return p
}

// Err says what to change if the function has changed a state, and is nil otherwise.
func (p *Purity) Err() error {
	if !p.IsBroken() {
		return nil
	}
	return *p.changed.Load()
}

// IsBroken reports whether the function has changed a state.
func (p *Purity) IsBroken() bool { return p != nil && p.changed.Load() != nil }

// Watches reports whether the function must be called through Call for every event of a type, not only for new events.
func (p *Purity) Watches(eventType string) bool {
	if p == nil {
		return false
	}
	spent := p.spentOn(eventType)
	hasBudget := spent != nil && spent.Load() < purityBudget
	return hasBudget || p.isStrict || p.IsBroken()
}

// spentOn returns the counter of how much work the mutation checks for an event type have cost so far.
func (p *Purity) spentOn(eventType string) *atomic.Int64 {
	known := *p.spent.Load()
	spent := known[eventType]
	if spent != nil || len(known) == maxEventTypes {
		return spent // nil if the type is new and the map is full
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	known = *p.spent.Load()
	if known[eventType] == nil && len(known) < maxEventTypes {
		next := map[string]*atomic.Int64{strings.Clone(eventType): new(atomic.Int64)}
		maps.Copy(next, known)
		p.spent.Store(&next)
		known = next
	}
	return known[eventType]
}

// Call runs f, which must pass state and one event of the stream to the watched function, and return the new state.
// It checks whether f changes state in place. The check is skipped once a change was detected, and for a large state if
// Watches is false for the event type.
func (p *Purity) Call(stream, eventType string, state any, f func() any) {
	// Calls for one stream may share a state, and Go crashes if a map is written while another goroutine uses it. So
	// run them one at a time, even those that are not checked for mutation.
	p.lockStream(stream)
	defer p.unlockStream(stream)

	if p.IsBroken() {
		f() // a mutation has already been detected, so run f without checking for another
		return
	}

	limit := int64(smallState)
	if p.Watches(eventType) {
		limit = noLimit
	}
	before := fingerprintOf(state, limit)
	if before.isOverLimit() {
		f()
		return
	}

	var result any
	defer func() { // check for mutation in a defer, because f may change the state and then panic
		hasChanged := fingerprintOf(state, noLimit).sum != before.sum
		hasAppended := slices.ContainsFunc(before.spares, func(s spare) bool { return s.isAppendedIn(result) })
		if hasChanged || hasAppended {
			p.recordChange(eventType, state)
			return
		}
		p.spend(eventType, before.values)
	}()
	result = f()
}

// Changes reports whether f changes anything that state points to. Nobody else may use the state meanwhile.
func Changes(state any, f func()) bool {
	before := fingerprintOf(state, noLimit)
	f()
	return fingerprintOf(state, noLimit).sum != before.sum
}

// spend charges one mutation check to an event type's budget. Once that is used up, most of its checks are skipped.
func (p *Purity) spend(eventType string, values int64) {
	cost := values + checkCost
	// Charge almost nothing if the state had no data behind pointers, slices or maps, so nothing could be mutated. This
	// saves the budget for later checks that can actually catch a bug.
	if values == 0 {
		cost = 1
	}
	spent := p.spentOn(eventType)
	if spent != nil {
		spent.Add(cost)
	}
}

func (p *Purity) recordChange(eventType string, state any) {
	err := fmt.Errorf("%s has changed its argument of type %T in place, for an event of type %q: "+
		"set Clone in the config to a function that returns a deep copy, "+
		"or copy each map, slice or pointer before you change it or append to it", p.name, state, eventType)
	p.record(err)
}

func (p *Purity) record(err error) {
	if p.changed.CompareAndSwap(nil, &err) {
		p.onChange(err)
	}
}

func (p *Purity) lockStream(stream string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A mutex per stream would be simpler, but could hang tests that use testing/synctest. Their fake clock stands
	// still while a goroutine waits for a mutex, so a goroutine that sleeps while holding it would never wake.
	for p.busy[stream] {
		p.freed.Wait()
	}
	p.busy[stream] = true
}

func (p *Purity) unlockStream(stream string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.busy, stream)
	p.freed.Broadcast()
}

// canBeShared reports whether copies of a value of type t can share mutable memory, such as a map.
func canBeShared(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return t.Kind() != reflect.String && !shapeOf(t).isFlat
	}
	// For a struct with a mutex, shapeOf lists no fields, so we return false. That is deliberate, and turns off our
	// mutation checks for it. Other goroutines may change such a struct at any time, which would cause false alarms.
	for _, i := range shapeOf(t).fields {
		if canBeShared(t.Field(i).Type) {
			return true
		}
	}
	return false
}
