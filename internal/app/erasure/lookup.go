package erasure

import "context"

// Lookup is a search for the key with which a value was encrypted. It travels in the context of a key store's Find, so
// that it gets through when the program wraps the store.
type Lookup interface {
	// WantedID returns the ID of that key, or false if the store is called for another reason.
	WantedID() (KeyID, bool)
	// ReportMissing records that a store never had the key or, if missing is nil, that it may have had it.
	ReportMissing(missing error)
}

type lookupKey struct{}

// WithLookup returns a context that carries a lookup.
func WithLookup(ctx context.Context, l Lookup) context.Context {
	return context.WithValue(ctx, lookupKey{}, l)
}

// LookupOf returns the lookup that ctx carries, or nil.
func LookupOf(ctx context.Context) Lookup {
	l, _ := ctx.Value(lookupKey{}).(Lookup)
	return l
}
