package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/erasure"
)

func TestAStateLeavesTheCacheAtItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Cache[*Entry]{MaxBytes: 1 << 20, Weight: func(*Entry) int { return 0 }}
		c.Replace("personal", nil, &Entry{Expiry: &erasure.Expiry{Until: time.Now().Add(time.Minute)}})
		c.Replace("other", nil, new(Entry))
		require.Len(t, c.Keys(), 2)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, []string{"other"}, c.Keys())
	})
}
