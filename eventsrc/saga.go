package eventsrc

import (
	"context"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

// This file opens streams and views to package saga.

// sagaMark lets a Stream or a View be passed as a saga.Category.
type sagaMark = sagalink.Mark

var _, _ sagalink.Marked = Stream[any]{}.sagaMark, View[any, any]{}.sagaMark

func init() {
	sagalink.CategoryOf = func(marked sagalink.Marked) sagalink.Category {
		of, isOurs := marked.(interface{ inside() sagalink.Category })
		if !isOurs {
			return nil
		}
		return of.inside()
	}
}

func (s *Stream[E]) inside() sagalink.Category {
	if s == nil || s.core == nil {
		return nil
	}
	return s.core.inside()
}

func (v *View[E, A]) inside() sagalink.Category {
	if v == nil || v.core == nil {
		return nil
	}
	return v.core.inside()
}

func (s *streamCore) inside() sagalink.Category { return sagaCategory{stream: s} }

func (v *viewCore) inside() sagalink.Category { return sagaCategory{stream: v.stream, view: v} }

// sagaCategory implements sagalink.Category.
type sagaCategory struct {
	stream *streamCore
	view   *viewCore // nil for a Stream
}

func (c sagaCategory) Name() string { return c.stream.category }

func (c sagaCategory) Registry() any { return c.stream.events }

func (c sagaCategory) StreamOf(key string) string { return c.stream.name(c.streamKey(key)) }

func (c sagaCategory) streamKey(key string) string {
	if c.view == nil {
		return key
	}
	return c.view.streamKey(key)
}

func (c sagaCategory) IsOnServer(ctx context.Context) (bool, error) {
	name := c.stream.name("saga") // the stream need not exist
	_, locations, err := locate(ctx, c.stream.engine.Streams, name)

	isOnServer := slices.ContainsFunc(locations, func(at location) bool {
		_, isServer := at.storage.(clientStorage)
		return isServer && at.stream == name
	})
	if isOnServer {
		return true, nil
	}
	return false, err
}

func (c sagaCategory) IsDeleted(ctx context.Context, key string) (bool, error) {
	if c.view != nil {
		return c.view.IsDeleted(ctx, key)
	}

	withoutStates := viewCore{stream: c.stream, cache: new(engine.Cache[*entry])}
	return withoutStates.IsDeleted(ctx, key)
}

func (c sagaCategory) Update(ctx context.Context, key, id string, decide func(value any) ([]any, error)) error {
	decision := boxedDecision(func(s State[any]) ([]any, error) { return decide(s.Value) })

	a, err := c.stream.save(ctx, c.streamKey(key), []operation{c.view.Decide(key, decision).With(Once(id))})
	if err == nil && len(a.reasons) > 0 {
		return a.reasons[0]
	}
	return err
}

func (c sagaCategory) HasID(ctx context.Context, key, id string) (bool, error) {
	search, err := c.stream.searchOutcome(ctx, c.streamKey(key), id, nil)
	return search.result.Repeated, err
}
