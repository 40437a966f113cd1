package listener

import (
	"io/fs"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// On Windows a file cannot be replaced while somebody reads it.
func TestACheckpointFileIsReplacedWhenNobodyReadsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		denied := &os.LinkError{Op: "rename", Old: "a", New: "b", Err: fs.ErrPermission}
		read := time.Now().Add(300 * time.Millisecond)
		require.NoError(t, retryWhileInUse(t.Context(), func() error {
			if time.Now().Before(read) {
				return denied
			}
			return nil
		}))
		startedAt := time.Now()
		require.ErrorIs(t, retryWhileInUse(t.Context(), func() error { return denied }), fs.ErrPermission)
		require.Less(t, time.Since(startedAt), 2*time.Second)
	})
}
