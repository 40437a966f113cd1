package typed

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/app/erasure"
)

// keyring looks up encryption keys during one call that encodes or decodes events.
type keyring interface {
	find(id personKeyID) (k foundKey, found bool, err error) // found is false if the key was erased
	forNewEvents() encrypter
}

// foundKey is a key together with the cache, if any, through which it was read.
type foundKey struct {
	Key
	cache personCache
}

// encrypter supplies the keys with which the personal data in new events is encrypted.
type encrypter interface {
	key(person string, value []byte) (Key, error)
	logger() *slog.Logger
}

// keyStoreTimeout limits how long encoding or decoding waits for one person's key.
const keyStoreTimeout = 10 * time.Second

var errNoKeys = errors.New("the event contains personal data, but the registry has no key store: " +
	"use the registry that Registry.Personal returns")

// lookup implements the keyring interface by fetching encryption keys from the application's key store.
type lookup struct {
	ctx  context.Context //nolint:containedctx // lives for one call; nil if the caller gave none
	keys Keys            // nil if the registry has no key store

	ahead readAhead // zero unless the events after the one that is decoded are known
}

// noKeys and noEncryption are used when encryption is not configured. They are shared, so never modify them.
var (
	noKeys       keyring   = lookup{}
	noEncryption encrypter = new(encryption)
)

// keyring returns a key lookup that uses the context given to WithContext, if any.
func (r *Registry[E]) keyring() keyring { return r.keyringFor(r.ctx) }

func (r *Registry[E]) keyringFor(ctx context.Context) keyring {
	if r.keys == nil {
		return noKeys
	}
	return lookup{ctx: ctx, keys: r.keys}
}

func (l lookup) forNewEvents() encrypter {
	if l.keys == nil {
		return noEncryption
	}
	return &encryption{lookup: l}
}

// base returns the caller's context, or the background context if the caller gave none.
func (l lookup) base() context.Context {
	if l.ctx == nil {
		return context.Background()
	}
	return l.ctx
}

// logger returns the logger for warnings about personal data. It borrows the logger of the database client that stores
// the encryption keys. If the keys are stored elsewhere, it uses the default logger.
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

// find returns the key with the given ID. found is false if that key was erased.
func (l lookup) find(id personKeyID) (foundKey, bool, error) {
	if l.keys == nil {
		return foundKey{}, false, errNoKeys
	}

	ctx := l.base()
	k, expiry, err := l.ahead.find(ctx, l.keys, id)
	if err != nil {
		return k, false, keysError(id.person, err)
	}
	if expiry == nil {
		return k, false, nil
	}

	// Record in the context that the caller has read data with this key. Say the key is then deleted to erase that
	// data. We can now refuse the caller's next write for this person, which might otherwise bring the data back.
	if trace, keys := erasure.From(ctx), l.keys; trace != nil {
		cache := k.cache
		read := erasure.Key{
			Person:   id.person,
			ID:       id.id,
			IsStored: func(ctx context.Context) (bool, error) { return isStored(ctx, keys, cache, id) },
		}
		trace.AddKey(read, expiry, func(ctx context.Context) (bool, error) {
			_, found, err := lookup{ctx: ctx, keys: keys}.find(id) //nolint:contextcheck // the lookup has it
			return found, err
		})
	}
	return k, true, nil
}

// findForDecrypting returns the key with the given ID, from a cache if there is one, and how long the data that it
// decrypts may be used. The expiry is nil if the key was erased.
func findForDecrypting(ctx context.Context, keys Keys, id personKeyID) (foundKey, *erasure.Expiry, error) {
	if cached, ok := keys.(*cachedKeys); ok { // this only saves a keyCall and its timer
		known, expiry, err := cached.findID(ctx, id)
		return foundKey{known.key, personCache{cached, id.person}}, expiry, err
	}

	start, readAt := time.Now(), erasure.Now()
	call := &keyCall{id: id.id, hasID: true, mayUseCache: true}
	k, found, err := call.find(ctx, keys, id.person)
	if err != nil || !found || k.id() != id.id { // a different ID means that the person got a new key after an erasure
		return foundKey{}, nil, err
	}

	report := call.result()
	if report.expiry == nil {
		// The key is not cached, so make decrypted data expire at once. It must not be cached longer than its key.
		return foundKey{Key: k}, &erasure.Expiry{Until: start, ReadAt: readAt}, nil
	}
	return foundKey{k, report.cache}, report.expiry, nil
}

// isStored reports whether the key store still has the key with the given ID. It bypasses any cache. cache is where the
// key was found earlier.
func isStored(ctx context.Context, keys Keys, cache personCache, id personKeyID) (bool, error) {
	k, found, err := findStored(ctx, keys, id)
	switch {
	case err != nil:
		return false, keysError(id.person, err)
	case found && k.id() == id.id:
		return true, nil
	}

	// The key was erased. Tell the cache, so that in-memory state built from the decrypted data is no longer used.
	cache.forget()
	return false, nil
}
