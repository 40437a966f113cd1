// Package erasure makes values that were computed from decrypted data expire together with their keys, so that
// crypto-shredding also reaches caches.
//
// Package typed reports each key that it decrypts with to the Trace in its context, and the value being computed gets
// the Expiry of that trace. A value with an Expiry is never stored, and is not used after it has expired.
//
// An Expiry also records the keys. Before package typed encrypts new data, it checks that the keys of the Trace in its
// context still exist, so that a copy of erased data is never encrypted under a new key.
//
// The event of an erasure ends every Expiry of the process that reads it; see Notice.
package erasure

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Expiry says how long personal data may be used. It never changes. Nil stands for a value without such data.
type Expiry struct {
	// Until is when the first of the keys must be read again. It is zero for data that no key protects.
	Until time.Time
	// Erasures counts this process's erasures, and may be nil. Seen is its value from before the keys were read.
	Erasures *atomic.Int64
	Seen     int64
	// ReadAt is the moment before the first of the keys was read.
	ReadAt Moment

	keys *keySet
}

// set is a nil-safe getter for the keys field.
func (e *Expiry) set() *keySet {
	if e == nil {
		return nil
	}
	return e.keys
}

// IsOver reports whether a key may have been erased.
func (e *Expiry) IsOver() bool {
	if e == nil {
		return false
	}
	isExpired := !e.Until.IsZero() && !time.Now().Before(e.Until)
	if isExpired || e.Erasures == nil {
		return isExpired
	}
	return e.Erasures.Load() != e.Seen || e.ReadAt.isBeforeAnnouncement()
}

// And returns the expiry of a value that was computed from two others.
func (e *Expiry) And(other *Expiry) *Expiry {
	switch {
	case other == nil || other == e:
		return e
	case e == nil || e.Until.IsZero():
		return other
	case other.Until.IsZero():
		return e
	// The two values use different counters to learn that an encryption key was erased. The result can watch only one
	// counter and could miss an erasure, so make it expire at once.
	case e.Erasures != other.Erasures:
		return &Expiry{Until: time.Now(), ReadAt: min(e.ReadAt, other.ReadAt), keys: e.keys.union(other.keys)}
	}

	both := *e
	both.Seen = min(e.Seen, other.Seen)
	both.ReadAt = min(e.ReadAt, other.ReadAt)
	both.keys = e.keys.union(other.keys)
	if other.Until.Before(e.Until) {
		both.Until = other.Until
	}
	return &both
}

// Find reports whether a key still exists. If so, it also reports the key to the trace of the context.
type Find func(ctx context.Context) (found bool, err error)

// Trace collects the keys that are used with a context. It is safe for concurrent use. A nil trace stays empty.
type Trace struct {
	outer     *Trace // the trace of the enclosing context, or nil
	isAttempt bool   // this trace covers a single attempt that may be retried, so it hides its keys from outer

	mu           sync.Mutex // guards the fields below
	expiry       *Expiry
	keys         map[KeyID]Find
	isPartial    bool      // the keys map is incomplete, because some data came already decrypted from a cache
	trustedUntil time.Time // until then, we skip the costly check that the keys still exist
}

// fewKeys is the number of encryption keys above which we may throttle the check for erased keys. Each person has their
// own key, so checking a value that was built from many people's data takes many lookups.
const fewKeys = 16

type traceKey struct{}

// Begin returns a context with a new trace.
func Begin(ctx context.Context) (context.Context, *Trace) {
	t := &Trace{outer: From(ctx)}
	return context.WithValue(ctx, traceKey{}, t), t
}

// From returns the trace of a context, or nil.
func From(ctx context.Context) *Trace {
	t, _ := ctx.Value(traceKey{}).(*Trace)
	return t
}

// next returns the parent trace to which t passes on the encryption keys that it records, or nil. The parent needs them
// because its result includes the same decrypted data, and must expire when one of those keys is erased.
func (t *Trace) next() *Trace {
	// An attempt that may be retried keeps its keys to itself. Otherwise the parent would remember a key that has been
	// erased, and every retry would fail because of that key.
	if t.isAttempt {
		return nil
	}
	return t.outer
}

// AddKey records that data were decrypted with a key, which may be used until an expiry.
func (t *Trace) AddKey(k Key, until *Expiry, find Find) {
	k.find = find
	e := new(*until)
	e.keys = setOf(&k)

	for ; t != nil; t = t.next() {
		t.mu.Lock()
		if t.keys == nil {
			t.keys = make(map[KeyID]Find)
		}
		t.expiry = t.expiry.And(e)
		t.keys[k.ID] = find
		t.mu.Unlock()
	}
}

// AddValue records that a value from memory was used.
func (t *Trace) AddValue(e *Expiry) {
	for ; t != nil && e != nil; t = t.next() {
		t.mu.Lock()
		t.expiry = t.expiry.And(e)
		t.isPartial = t.isPartial || !e.Until.IsZero()
		t.mu.Unlock()
	}
}

// Expiry returns the expiry of all that was added.
func (t *Trace) Expiry() *Expiry {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.expiry
}

// Renew reports whether the computed value can still be used. After the expiry it reads the keys again, which is
// cheaper than rereading all events. ctx is the result of Begin. If Renew returns false, the trace is empty.
//
// Uncached keys expire immediately, so that calling Renew for each event would take quadratic time. After reading many
// of them, Renew therefore trusts them for as long as the reading took. The first key was already that old when it
// returned.
func (t *Trace) Renew(ctx context.Context) (bool, error) {
	t.mu.Lock()
	expiry, trustedUntil := t.expiry, t.trustedUntil
	t.mu.Unlock()
	if !expiry.IsOver() || time.Now().Before(trustedUntil) {
		return true, nil
	}

	start := time.Now()
	keys, isPartial := t.take()
	// Some of the data came already decrypted from a cache, so we cannot check whether its keys still exist. Make the
	// caller compute the value again.
	if isPartial {
		return false, nil
	}
	for _, find := range keys {
		if found, err := find(ctx); !found || err != nil {
			t.take()
			return false, err
		}
	}

	if len(keys) > fewKeys && expiry.Erasures == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.trustedUntil = time.Now().Add(time.Since(start))
	}
	return true, nil
}

func (t *Trace) take() (keys map[KeyID]Find, isPartial bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys, isPartial = t.keys, t.isPartial
	t.expiry = nil
	t.keys = nil
	t.isPartial = false
	return keys, isPartial
}
