package typed_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed"
)

func TestTheChecksumChangesWithWhatDecodes(t *testing.T) {
	type paid struct{ Parts []struct{ Cents int } }
	type refunded paid
	first := typed.NewRegistry[any](typed.JSON[paid]("a"), typed.JSON[refunded]("b"))
	require.Equal(t, first.Checksum(), typed.NewRegistry[any](typed.JSON[refunded]("b"), typed.JSON[paid]("a")).Checksum())
	require.False(t, first.IsPersonal())
	require.True(t, first.Personal(typed.MemoryKeys()).IsPersonal())
	require.True(t, customerEvents.IsPersonal())
	all := []*typed.Registry[any]{
		first, first.Skip(nil), first.Keep(), first.Personal(typed.MemoryKeys()),
		typed.NewRegistry[any](typed.JSON[paid]("a")),
		typed.NewRegistry[any](typed.JSON[paid]("b"), typed.JSON[refunded]("a")),
	}
	{
		type paid struct {
			Parts []struct {
				Cents int `json:"amount"`
			}
		}
		all = append(all, typed.NewRegistry[any](typed.JSON[paid]("a")))
	}
	sums := make(map[string]bool)
	for _, r := range all {
		sums[r.Checksum()] = true
	}
	require.Len(t, sums, len(all))
}
