package retry

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestABudgetAllowsMaxAttempts(t *testing.T) {
	for limit, want := range map[int][]bool{
		0: {true, true, true, true},
		1: {false, false, false, false},
		3: {true, true, false, false},
	} {
		var b Budget
		for i, mayRetry := range want {
			_, got := b.Next(Policy{MaxAttempts: limit}, NoBackoff)
			require.Equal(t, mayRetry, got, "failure %d with a limit of %d", i+1, limit)
			require.Equal(t, i+1, b.Failures())
		}
	}
}
