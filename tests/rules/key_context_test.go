package rules

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

type tenantKey struct{}

// tenantKeys is a key store that needs a value of the caller's context.
type tenantKeys struct{ typed.Keys }

func (k tenantKeys) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	if ctx.Value(tenantKey{}) == nil {
		return typed.Key{}, false, errors.New("the context has no tenant")
	}
	return k.Keys.Find(ctx, person)
}

type bidder struct {
	ID   string
	Name string `personal:"ID"`
}

// An event with a pointer is decoded twice, to learn whether that pointer comes from a table.
func TestEachDecodingGivesTheKeyStoreTheContextOfTheCall(t *testing.T) {
	events := typed.NewRegistry[*bidder](typed.JSON[*bidder]("bidder")).Personal(tenantKeys{typed.MemoryKeys()})
	ann := &bidder{ID: "7", Name: "Ann"}
	keepLast := func(_ *bidder, e typed.Event[*bidder]) *bidder { return e.Value }
	cfg := atomicstore.Config[*bidder]{Category: "lot", Events: events}

	for column, store := range map[string]func(context.Context, *eventstore.Client) *bidder{
		"View": func(ctx context.Context, c *eventstore.Client) *bidder {
			view := eventsrc.NewStream(eventsrc.On(c), "lot", events).View(keepLast)
			must(view.Update(ctx, "1", func(*bidder) ([]*bidder, error) { return []*bidder{ann}, nil }))
			for state, err := range view.Follow(ctx, "1", eventstore.Start) {
				return must(state, err).Value
			}
			return nil
		},
		"FoldedStore": func(ctx context.Context, c *eventstore.Client) *bidder {
			store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[*bidder, *bidder]{Config: cfg, Fold: keepLast}))
			return must(store.StoreIfValid(ctx, "1", ann, func(context.Context, *bidder) error { return nil })).State
		},
		"Store": func(ctx context.Context, c *eventstore.Client) *bidder {
			accept := func(context.Context, []typed.Event[*bidder]) error { return nil }
			return must(must(atomicstore.New(c, cfg)).StoreIfValid(ctx, "1", ann, accept)).Events[0].Value
		},
	} {
		cell(t, "a new event, then a stored one", column, func(t *testing.T, c *eventstore.Client) {
			ctx := context.WithValue(t.Context(), tenantKey{}, "shop")
			require.Equal(t, ann, store(ctx, c))
			require.Equal(t, ann, store(ctx, c))
		})
	}
}
