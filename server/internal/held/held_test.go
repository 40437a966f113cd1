package held

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestTransfersShareTheMemory checks which transfers are aborted to free memory for another one.
func TestTransfersShareTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(100)
		var aborted []string
		begin := func(name string, size int64) *Transfer {
			got, ok := m.Begin(size, func() { aborted = append(aborted, name) })
			require.Equal(t, ok, got != nil)
			return got
		}
		alone := begin("alone", 200)
		require.NotNil(t, alone, "it is the only one")
		require.Nil(t, begin("", 1))
		alone.End()
		a, b, c := begin("a", 30), begin("b", 30), begin("c", 30)
		require.Nil(t, begin("", 30), "all clients are busy")
		time.Sleep(IdleAfter)
		a.Advance()
		b.Received()
		require.NotNil(t, begin("d", 30))
		require.Equal(t, []string{"c"}, aborted)
		require.Nil(t, begin("", 30))
		c.End() // its memory is free already
		require.EqualValues(t, 90, m.held)
		time.Sleep(IdleAfter)
		require.NotNil(t, begin("e", 60))
		require.ElementsMatch(t, []string{"c", "a", "d"}, aborted)
		b.End()
		(*Transfer)(nil).End()
		require.EqualValues(t, 60, m.held)
	})
}
