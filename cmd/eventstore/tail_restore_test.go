package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
)

func TestTailEndsAfterARestore(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "s", "old")
		p.Backup.Write(t, "s", "new", "newer")
		time.AfterFunc(time.Second, p.Restore)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var out strings.Builder
		command := tail{Stream: "s", Count: 10, Follow: true}
		require.ErrorIs(t, command.print(ctx, p.Client, newPrinter(output{}, stdio{out: &out}, outputBuffer)), eventstore.ErrHistoryChanged)
		require.Equal(t, 1, strings.Count(out.String(), "\n"))
	})
}
