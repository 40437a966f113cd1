package transfer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/transfer"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
)

func TestFollowingEndsAfterARestoreOfTheSource(t *testing.T) {
	for _, restored := range []int{1, 4} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			p.Original.Write(t, "a-1", restore.Texts("old", 2)...)
			p.Backup.Write(t, "a-1", restore.Texts("new", restored)...)
			to := newSide(t, "4.1")
			j := job(to, side{p.Client, t, p.Original.Server})
			j.Stop, j.Groups = make(chan struct{}), false
			j.OnRound = func(bool) { p.Restore() }
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := transfer.Run(ctx, j)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.Equal(t, side{p.Original.Direct, t, p.Original.Server}.shown("a-1"), to.shown("a-1"))
		})
	}
}
