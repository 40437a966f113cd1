package streamcopy_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
)

func TestFollowingEndsAfterARestoreOfTheSource(t *testing.T) {
	for _, restored := range []int{1, 4} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			p.Original.Write(t, "a-1", restore.Texts("old", 2)...)
			p.Backup.Write(t, "a-1", restore.Texts("new", restored)...)
			to := newSide(t, "4.1")
			j := job(to, sideOf(t, p.Client, p.Original.Server))
			j.Stop = make(chan struct{})
			j.OnRound = func(bool) { p.Restore() }
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := runJob(ctx, j)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.Equal(t, sideOf(t, p.Original.Direct, p.Original.Server).Shown("a-1"), to.Shown("a-1"))
		})
	}
}
