package atomicstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// The files core_*.go do the work of Store and FoldedStore, without type parameters. anyScopes has one implementation,
// and exists to save compile time. Go compiles a generic type again in each package that can reach it through fields.
// The core has many fields of such types, and an interface hides them.
// See docs/maintainers/aggregates.md, "Fronts and cores".

// anyScopes is a *scopes.
type anyScopes interface {
	store(ctx context.Context, scope string, values []any, validate func(context.Context, any) error, opts []Option) (accepted, error)
	read(ctx context.Context, scope string) (state any, err error)
	names() []string
	close()
}

// accepted is the result of a request.
type accepted struct {
	state   any
	stored  []typed.Event[any]
	earlier *engine.Earlier // see request
}
