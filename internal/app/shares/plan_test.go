package shares_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/shares"
)

// The processes of chief rely on this, in a rolling deployment from any release.
func TestSharesWithoutClaimsAreDealtInTurn(t *testing.T) {
	require.Empty(t, shares.Plan(5, nil))
	for n := 1; n <= 20; n++ {
		for processes := 1; processes <= 25; processes++ {
			want := make([][]int, processes)
			for share := range n {
				want[share%processes] = append(want[share%processes], share)
			}
			require.Equal(t, want, shares.Plan(n, make([][]int, processes)))
		}
	}
}

func TestWrongClaimsAreIgnored(t *testing.T) {
	require.Equal(t, [][]int{{1, 0}, {2, 3}}, shares.Plan(4, [][]int{{1, 1, 7, -1}, {1, 2}}))
}

func TestOnlyTheSharesOfAProcessThatComesOrGoesMove(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := 1; n <= 40; n++ {
		plan := shares.Plan(n, make([][]int, 1))
		for range 100 {
			claims, joins := slices.Clone(plan), len(plan) == 1 || random.IntN(2) == 0
			i := random.IntN(len(claims))
			if joins {
				claims = slices.Insert(claims, i, nil)
			} else {
				claims = slices.Delete(claims, i, i+1)
			}
			plan = shares.Plan(n, claims)
			require.Equal(t, plan, shares.Plan(n, plan), "it is stable")
			require.Len(t, slices.Compact(slices.Sorted(slices.Values(slices.Concat(plan...)))), n)
			for process, own := range plan {
				require.Contains(t, []int{n / len(plan), (n + len(plan) - 1) / len(plan)}, len(own))
				switch {
				case !joins:
					require.Subset(t, own, claims[process])
				case process != i:
					require.Subset(t, claims[process], own)
				}
			}
		}
	}
}
