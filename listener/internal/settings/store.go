package settings

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// StoreTraits is what a store of this module says about itself. It does so in the context of each Load, because a
// wrapper hides its type and its methods, but passes the context on.
type StoreTraits struct {
	Place        any    // is equal for two stores that use the same data, and is comparable
	Name         string // under which the store was asked; a wrapper may have changed it
	HasLeases    bool
	StreamPrefix string // of a StreamStore
}

type traitsKey struct{}

// ListenToStore returns the context for a Load of the checkpoint under Config.Name. The store's traits become ours.
func (s *Settings) ListenToStore(ctx context.Context) context.Context {
	return context.WithValue(ctx, traitsKey{}, s)
}

// ReportTraits is called by the Load of a store, with the context that it has got.
func ReportTraits(ctx context.Context, traits StoreTraits) {
	s, isListener := ctx.Value(traitsKey{}).(*Settings)
	if isListener {
		s.Traits.Store(&traits)
	}
}

// StoreTraits returns what is known of the store. It is zero for a store from another module.
func (s *Settings) StoreTraits() StoreTraits { return *s.Traits.Load() }

// CheckStore returns eventstore.ErrArgument if a Load has shown that a wrapper of the store hides a danger.
func (s *Settings) CheckStore() error {
	traits := s.StoreTraits()

	// With transactions no lease is needed, because replicas then take turns and apply each event once.
	needsLeases := !s.NoLease && !s.IsTx
	if traits.HasLeases && !s.HasLeases() && needsLeases {
		return fmt.Errorf("%w: a wrapper of the store hides its leases, so each replica would handle every event; "+
			"give the wrapper an Acquire method, or set Config.NoLease if only one instance runs", eventstore.ErrArgument)
	}

	if traits.Place == nil || s.IsPartition() {
		return nil
	}
	return s.Claim(s, traits.Place, traits.Name)
}

// Reports reports whether the listener writes reports. One with partitions in a StreamStore always does, because
// monitors look at a single stream, and its checkpoints are spread over many.
func (s *Settings) Reports() bool {
	isInManyStreams := s.Partitions > 0 && s.StoreTraits().StreamPrefix != ""
	return s.Report || isInManyStreams
}
