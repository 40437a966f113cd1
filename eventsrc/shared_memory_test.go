package eventsrc_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

func TestReversingAPageDoesNotChangeTheMemoryStorage(t *testing.T) {
	storage := storageWith(t, newEvents(3))
	want := readPages(t, storage, 0, 3)

	page, err := storage.ReadPage(t.Context(), "account-7", 0, 3)
	require.NoError(t, err)
	require.Len(t, page.Events, 3)
	slices.Reverse(page.Events)

	require.Equal(t, want, readPages(t, storage, 0, 3))
}

func TestOtherViewsDoesNotKeepTheSliceOfItsNames(t *testing.T) {
	names := []string{"totals"}
	option := eventsrc.OtherViews(names...)
	names[0] = "Account"

	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents, option)
	accounts := eventsrc.NewView(stream, accountConfig{Evolve: evolve, Snapshots: eventsrc.MemorySnapshots()})
	deposit(t, accounts, 3)
	requireEpoch(t, 0, accounts) // totals has no epoch
}
