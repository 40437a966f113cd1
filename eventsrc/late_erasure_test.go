package eventsrc_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// The caller has read a name, and the person is erased after the events with a copy of it were encoded.
func TestALateErasureIsNotTheFailureOfAnEvent(t *testing.T) {
	copied := any(admitted{"8", "ANN"})
	for name, write := range map[string]func(ctx context.Context, w *ward, erase func()) error{
		"Transact": func(ctx context.Context, w *ward, erase func()) error {
			storage := eventsrc.Memory()
			view := eventsrc.NewView(eventsrc.NewStream(storage, "c", w.events), eventsrc.ViewConfig[any, string]{Evolve: nameOf})
			return errorOf(eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
				view.Emit(tx, "8", copied)
				erase()
				return nil
			}))
		},
		"a validation": func(ctx context.Context, w *ward, erase func()) error {
			return errorOf(w.scopes.StoreIfValid(ctx, "8", copied, func(context.Context, []typed.Event[any]) error {
				erase()
				return nil
			}))
		},
	} {
		withWards(t, name, func(t *testing.T, w *ward) {
			ctx := typed.TrackKeys(t.Context())
			require.NoError(t, errorOf(w.view.Get(ctx, "7")))

			err := write(ctx, w, func() { w.erase(t) })
			require.ErrorIs(t, err, typed.ErrErased)
			require.ErrorIs(t, err, listener.ErrStoreUnavailable)
		})
	}
}
