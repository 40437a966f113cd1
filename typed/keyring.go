package typed

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/base/erasure"
)

// keyring looks up the keys for one call of a registry.
type keyring interface {
	find(person string, id keyID) (k Key, found bool, err error) // found is false if the key was erased
	decrypted(person string, id keyID, value []byte)
	forNewEvents() encrypter
}

// encrypter returns the key with which a value of a person is encrypted.
type encrypter interface {
	key(person string, value []byte) (Key, error)
	logger() *slog.Logger
}

// keysTime is how long a call waits for the key of a person.
const keysTime = 10 * time.Second

// errNoKeys says that a registry needs keys.
var errNoKeys = errors.New("the event contains personal data, but the registry has no key store: use the registry that Registry.Personal returns")

// lookup implements keyring.
type lookup struct {
	ctx  context.Context //nolint:containedctx // of one call; nil if the caller has given none
	keys Keys            // nil if the registry has none
}

// These belong to a registry without keys. They never change.
var (
	noKeys       keyring   = lookup{}
	noEncryption encrypter = new(encryption)
)

// keyring returns the keys for a call without an argument for the context.
func (r *Registry[E]) keyring() keyring { return r.keyringFor(r.ctx) }

// keyringFor returns the keys for a call with a context.
func (r *Registry[E]) keyringFor(ctx context.Context) keyring {
	if r.keys == nil {
		return noKeys
	}
	return lookup{ctx, r.keys}
}

func (l lookup) forNewEvents() encrypter {
	if l.keys == nil {
		return noEncryption
	}
	return &encryption{lookup: l}
}

// base returns the context of the call.
func (l lookup) base() context.Context {
	if l.ctx == nil {
		return context.Background()
	}
	return l.ctx
}

// logger returns the logger of the client that stores the keys, or else the default one.
func (l lookup) logger() *slog.Logger {
	keys := l.keys
	if cached, ok := keys.(*cachedKeys); ok {
		keys = cached.Keys
	}
	if streams, ok := keys.(*streamKeys); ok {
		return streams.client.Logger()
	}
	return slog.Default()
}

// find returns the key with an id, and reports it to the trace of the context. found is false if the key was erased.
func (l lookup) find(person string, id keyID) (k Key, found bool, err error) {
	if l.keys == nil {
		return Key{}, false, errNoKeys
	}
	ctx, cancel := context.WithTimeout(l.base(), keysTime)
	defer cancel()
	var expiry *erasure.Expiry
	if cached, ok := l.keys.(*cachedKeys); ok {
		k, expiry, err = cached.findID(ctx, person, id)
		found = expiry != nil
	} else {
		expiry = &erasure.Expiry{Until: time.Now()}
		k, found, err = findStored(ctx, l.keys, person, id)
	}
	if err != nil {
		return k, false, keysError(person, err)
	}
	if !found || k.id() != id { // a new key cannot read data from before the erasure
		return k, false, nil
	}
	if trace, keys := erasure.From(ctx), l.keys; trace != nil {
		read := erasure.Key{Person: person, ID: id, IsStored: func(ctx context.Context) (bool, error) { return isStored(ctx, keys, person, id) }}
		trace.AddKey(read, expiry, func(ctx context.Context) (bool, error) {
			_, found, err := lookup{ctx, keys}.find(person, id) //nolint:contextcheck // the lookup has it
			return found, err
		})
	}
	return k, true, nil
}

// decrypted tells a cache of the keys which value a key has decrypted.
func (l lookup) decrypted(person string, id keyID, value []byte) {
	if cached, ok := l.keys.(*cachedKeys); ok {
		cached.noteValue(person, id, value)
	}
}

// isStored implements erasure.Key.IsStored.
func isStored(ctx context.Context, keys Keys, person string, id keyID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, keysTime)
	defer cancel()
	k, found, err := findStored(ctx, keys, person, id)
	switch {
	case err != nil:
		return false, keysError(person, err)
	case found && k.id() == id:
		return true, nil
	}
	if cached, ok := keys.(*cachedKeys); ok { // without a cache, the values have expired already
		cached.forget(person)
	}
	return false, nil
}
