package atomicstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// To keep builds fast, Store and FoldedStore are thin wrappers around non-generic code. Go would otherwise compile all
// of that code again for each type argument. See "Fronts and cores" in docs/maintainers/aggregates.md.

// anyScopes is the non-generic implementation behind Store and FoldedStore. They hold it as an interface, because a
// *scopes field would make every importing package compile the generic types inside it again.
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
