package typed

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore/internal/erasure"
)

// keyring looks up the keys for one call of a registry.
type keyring interface {
	key(person string) (Key, error)
	find(person string, id keyID) (k Key, found bool, err error) // found is false if the key was erased
}

// keysTime is how long a call waits for the key of a person.
const keysTime = 10 * time.Second

// errNoKeys says that a registry needs keys.
var errNoKeys = errors.New("it has personal data, and the registry has no keys: use the result of Registry.Personal")

// lookup implements keyring.
type lookup struct {
	ctx  context.Context //nolint:containedctx // of one call; nil if the caller has given none
	keys Keys            // nil if the registry has none
}

// noKeys is the keyring of a registry without keys.
var noKeys keyring = lookup{}

// keyring returns the keys for a call without an argument for the context.
func (r *Registry[E]) keyring() keyring { return r.keyringFor(r.ctx) }

// keyringFor returns the keys for a call with a context.
func (r *Registry[E]) keyringFor(ctx context.Context) keyring {
	if r.keys == nil {
		return noKeys
	}
	return lookup{ctx, r.keys}
}

func (l lookup) context() (context.Context, context.CancelFunc) {
	ctx := l.ctx
	if ctx == nil {
		ctx = context.Background()
	}
	return context.WithTimeout(ctx, keysTime)
}

func (l lookup) key(person string) (Key, error) {
	if l.keys == nil {
		return Key{}, errNoKeys
	}
	ctx, cancel := l.context()
	defer cancel()
	k, err := l.keys.Key(ctx, person)
	if err != nil {
		err = keysError(person, err)
	}
	return k, err
}

func (l lookup) find(person string, id keyID) (k Key, found bool, err error) {
	if l.keys == nil {
		return Key{}, false, errNoKeys
	}
	ctx, cancel := l.context()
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
		trace.AddKey(string(id[:]), expiry, func(ctx context.Context) (bool, error) {
			_, found, err := lookup{ctx, keys}.find(person, id) //nolint:contextcheck // the lookup has it
			return found, err
		})
	}
	return k, true, nil
}
