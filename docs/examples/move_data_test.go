package examples_test

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// The code of how-to/move-data.md.

func _(ctx context.Context, store listener.Store, name string) error {
	var at eventstore.Checkpoint
	if err := at.UnmarshalText([]byte("after C:60112/P:60112")); err != nil {
		return err
	}
	return store.Save(ctx, name, at)
}
