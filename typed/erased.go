package typed

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/listenererr"
)

// ErrErased means that an event with personal data was not encoded, because it was derived from data that has been
// erased since it was read. Nothing was stored, so read again and build the event from the new values. If a handler
// returns the error of such a write, a listener calls it again without the erased data, regardless of its failure
// policy. The policy does apply to an error that your own code makes from ErrErased. See [TrackKeys].
var ErrErased = erasure.ErrErased

// TrackKeys returns a context that records the keys of all personal data that is read with it. If one of those keys is
// then erased, encoding an event with personal data using this context fails with [ErrErased]. Without that check, a
// copy of the erased data would be stored under a new key and become readable again.
//
// Use it for one unit of work that reads and then writes, such as an HTTP request. It tracks reads through
// [Registry.WithContext] and through packages eventsrc and atomicstore. [Handler], [BatchHandler], [TxHandler] and
// eventsrc's View.Update track their keys automatically.
//
// The keys of the people whom the new events name are always checked. Other people's keys are checked only if at most
// 32 keys were read. Each check is one call to the Find method of [Keys].
func TrackKeys(ctx context.Context) context.Context {
	ctx, _ = erasure.Begin(ctx)
	return ctx
}

// tracked returns a context that records which encryption keys a handler reads, if the registry has a key store.
func (r *Registry[E]) tracked(ctx context.Context) context.Context {
	if r.keys == nil {
		return ctx
	}
	return TrackKeys(ctx)
}

// erasedError is the error for a write that could bring back a person's data after it was erased.
type erasedError struct{ cause error }

func (e erasedError) Error() string { return e.cause.Error() }

// Unwrap includes ErrStoreUnavailable, so that a listener always retries its handler instead of counting a failure.
func (e erasedError) Unwrap() []error { return []error{e.cause, listenererr.ErrStoreUnavailable} }

// encryption supplies the encryption keys for one call of Encode. It looks up each person's key only once.
type encryption struct {
	lookup
	byPerson map[string]foundKey
	stored   map[erasure.KeyID]bool // the keys that this call has already found in the key store
	erased   error                  // the first ErrErased of this call; later lookups return it too
}

func (e *encryption) key(person string, value []byte) (Key, error) {
	switch {
	case e.keys == nil:
		return Key{}, errNoKeys
	case e.erased != nil:
		return Key{}, e.erased
	case e.byPerson == nil:
		e.byPerson = make(map[string]foundKey)
		e.stored = make(map[erasure.KeyID]bool)
	}

	k, err := e.choose(e.base(), person, value)
	if errors.Is(err, ErrErased) {
		e.erased = erasedError{err}
		return Key{}, e.erased
	}
	return k.Key, err
}

// choose returns the key with which to encrypt a person's value, and creates one if necessary.
func (e *encryption) choose(ctx context.Context, person string, value []byte) (k foundKey, err error) {
	trace := erasure.From(ctx)
	k, found := e.byPerson[person]
	if !found {
		// If the caller has read this person's data, only look up their key, and don't create one yet. The key may have
		// been deleted since, to erase that data, and the checks below must be able to see that.
		if trace.Has(person) {
			if k, found, err = e.existing(ctx, person); err != nil {
				return k, err
			}
		}
		// Fail if the caller has read data of this person that was erased since, or this write could bring it back.
		// Check this after fetching the key above. Otherwise, we would miss an erasure between the two steps.
		if err := trace.Check(ctx, person, e.stored); err != nil {
			return k, err
		}
	}

	if !found {
		// Create a missing key only now that the write has passed the checks. A rejected write must not leave one.
		if k, err = e.create(ctx, person, value); err != nil {
			return k, err
		}
	}

	if trace != nil {
		if origin, isCopy := k.cache.originOf(value); isCopy && k.id() != origin {
			// Refuse the write. The value is a copy of data that was erased since, and storing it would undo that.
			k.cache.forget()
			return k, &erasure.Error{Person: person}
		}
	}

	e.byPerson[person] = k
	return k, nil
}

// existing returns a person's current key from the key store, without creating a key.
func (e *encryption) existing(ctx context.Context, person string) (foundKey, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, keyStoreTimeout)
	defer cancel()

	call := new(keyCall)
	k, found, err := e.keys.Find(call.in(ctx), person)
	if err != nil {
		return foundKey{}, false, keysError(person, err)
	}
	if found {
		e.stored[k.id()] = true
	}
	return foundKey{k, call.result().cache}, found, nil
}

// create returns a person's key from the key store, which creates it if necessary. If ctx tracks keys, a cache refuses
// to supply a key for a value that is a copy of erased data.
func (e *encryption) create(ctx context.Context, person string, value []byte) (k foundKey, err error) {
	ctx, cancel := context.WithTimeout(ctx, keyStoreTimeout)
	defer cancel()

	if erasure.From(ctx) == nil {
		k.Key, err = e.keys.Key(ctx, person)
	} else {
		call := &keyCall{value: value}
		k.Key, err = e.keys.Key(call.in(ctx), person)
		k.cache = call.result().cache
	}

	switch {
	case errors.Is(err, ErrErased):
		return k, &erasure.Error{Person: person} // the cache's error may have another name for the person
	case err != nil:
		return k, keysError(person, err)
	}
	return k, nil
}
