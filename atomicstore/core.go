package atomicstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// To save compile time, Store and FoldedStore are thin generic wrappers around a core without type parameters. See
// docs/maintainers/aggregates.md, "Fronts and cores".

// anyScopes hides the core of a store from the generic types. Its only implementation is *scopes.
type anyScopes interface {
	store(ctx context.Context, scope string, values []any, validate func(context.Context, any) error, opts []Option) (accepted, error)
	read(ctx context.Context, scope string) (state any, err error)
	names() []string
	close()
}

// accepted is the result of a successful request.
type accepted struct {
	state   any
	stored  []typed.Event[any]
	earlier *engine.Earlier // set if the request is a repeat: where its events were stored the first time
}
