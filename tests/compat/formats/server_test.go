package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

func TestTheLogOfAServer(t *testing.T) {
	samples.Each(t, root, "server", func(t *testing.T, folder string, all []samples.Checkpoint) {
		openTwice(t, folder, func(t *testing.T, r *running) {
			store := listener.StreamStore(r.client, checkpointPrefix)
			samples.Check(t, store, all)
			samples.CheckLeases(t, store.(listener.Leaser), all)
			samples.Move(t, store, all)
			samples.CheckMoved(t, store, all)
			goOnWithStreams(t, r)
			goOnWithUsers(t, r)
			goOnWithGroups(t, r)
			goOnWithFailures(t, r)
		}, func(t *testing.T, r *running) {
			samples.CheckMoved(t, listener.StreamStore(r.client, checkpointPrefix), all)
			_, err := r.client.Scavenge(t.Context())
			require.NoError(t, err)
			requireLast(t, r, "account-1", 3, "closed")
		})
	})
}

func TestAScavengedLog(t *testing.T) {
	samples.Each(t, root, "scavenged", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		openTwice(t, folder, func(t *testing.T, r *running) {
			require.NoError(t, add("few-1", 3, event("e", "5"))(t.Context(), r))
			require.NoError(t, add("deleted-soft", eventstore.Any, event("c", "3"))(t.Context(), r))
		}, func(t *testing.T, r *running) {
			requireLast(t, r, "few-1", 4, "e")
			requireLast(t, r, "deleted-soft", 2, "c")
			require.ErrorIs(t, add("deleted-hard", eventstore.Any, event("c", "3"))(t.Context(), r), eventstore.ErrStreamDeleted)
		})
	})
}

func TestTheLogOfAKilledServer(t *testing.T) {
	samples.Each(t, root, "killed", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		untouched := t.TempDir()
		require.NoError(t, samples.Unpack(logFile(folder)+".gz", untouched))
		var last *eventstore.Event
		openTwice(t, folder, func(t *testing.T, r *running) {
			e, err := r.client.LastEvent(t.Context(), killedStream)
			require.NoError(t, err)
			last = e.Event
			require.GreaterOrEqual(t, last.Number, int64(killedAfter-1), "all that was acknowledged is there")
			torn, err := hasEventBehind(untouched, last.Number)
			require.NoError(t, err)
			require.True(t, torn, "the sample has no part of a write")
			require.NoError(t, add(killedStream, eventstore.ExpectedVersion(last.Number), event("counted", `"again"`))(t.Context(), r))
		}, func(t *testing.T, r *running) {
			requireLast(t, r, killedStream, last.Number+1, "counted")
		})
	})
}

func TestTheLogWithAnUnfinishedAppend(t *testing.T) {
	samples.Each(t, root, "unfinished", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		untouched := t.TempDir()
		require.NoError(t, samples.Unpack(logFile(folder)+".gz", untouched))
		unfinished, err := hasUnfinished(untouched)
		require.NoError(t, err)
		require.True(t, unfinished, "the sample has no part of a large append")
		openTwice(t, folder, func(t *testing.T, r *running) {
			requireLast(t, r, killedStream, killedAfter-1, "counted")
			_, err := r.client.LastEvent(t.Context(), "large")
			require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
			require.NoError(t, add("large", eventstore.NoStream, event("small", `"again"`))(t.Context(), r))
		}, func(t *testing.T, r *running) {
			requireLast(t, r, "large", 0, "small")
		})
	})
}

func TestTheLogWithGroupsOnAll(t *testing.T) {
	samples.Each(t, root, "all", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		if strings.Contains(read(t, filepath.Join(folder, logText)), "lossy") {
			goOnWithLossyGroups(t, folder)
			return
		}
		openTwice(t, folder, func(t *testing.T, r *running) {
			for group, want := range map[string][2]string{"finished": {"orders-1", "noted"}, "late": {"orders-2", "placed"}} {
				got, err := r.consumeAll(t.Context(), group, 1)
				require.NoError(t, err)
				require.Contains(t, string(got[0]), want[0], group)
				require.Contains(t, string(got[0]), want[1], group)
			}
		}, func(t *testing.T, r *running) {
			requireLast(t, r, "orders-1", 1, "noted")
		})
	})
}

// goOnWithLossyGroups opens a sample whose groups have moved their checkpoints past the undelivered events, as filtered groups
// of real servers do. They continue with the next event that matches their filters.
func goOnWithLossyGroups(t *testing.T, folder string) {
	t.Helper()
	openTwice(t, folder, func(t *testing.T, r *running) {
		require.NoError(t, add("other-1", eventstore.NoStream, event("noted", `"filtered out"`))(t.Context(), r))
		require.NoError(t, add("orders-1", 1, event("placed", `"after the restart"`))(t.Context(), r))
		for _, group := range []string{"finished", "late"} {
			got, err := r.consumeAll(t.Context(), group, 1)
			require.NoError(t, err)
			require.Contains(t, string(got[0]), "after the restart", group)
		}
	}, func(t *testing.T, r *running) {
		requireLast(t, r, "orders-1", 2, "placed")
	})
}

// openTwice opens a copy of a log, compares it with the texts beside it and goes on with it, closes it, and opens it
// again.
func openTwice(t *testing.T, folder string, first, second func(t *testing.T, r *running)) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, samples.Unpack(logFile(folder)+".gz", dir))
	want := read(t, filepath.Join(folder, logText))
	open := func(use func(t *testing.T, r *running)) {
		r, err := start(t.Context(), dir, filepath.Base(folder), func() time.Time { return opened })
		require.NoError(t, err)
		defer func() { require.NoError(t, r.close()) }()
		log, err := describeLog(t.Context(), r)
		require.NoError(t, err)
		requireBegins(t, want, log)
		use(t, r)
		require.NoError(t, r.server.WaitForProjections(t.Context()))
		want, err = describeLog(t.Context(), r)
		require.NoError(t, err)
	}
	open(func(t *testing.T, r *running) {
		streams, err := describeStreams(t.Context(), r)
		require.NoError(t, err)
		require.Equal(t, read(t, filepath.Join(folder, streamsText)), streams)
		first(t, r)
	})
	open(second)
}

// requireBegins compares the events that were in a log. A server may write more when it starts.
func requireBegins(t *testing.T, want, log string) {
	t.Helper()
	require.NotEmpty(t, want)
	have := strings.SplitAfter(log, "\n")
	for i, line := range strings.SplitAfter(want, "\n") {
		require.Less(t, i, len(have), "the log ends before %s", line)
		if line != "" {
			require.Equal(t, line, have[i])
		}
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(b)
}

func requireLast(t *testing.T, r *running, stream string, number int64, eventType string) {
	t.Helper()
	e, err := r.client.LastEvent(t.Context(), stream)
	require.NoError(t, err)
	require.Equal(t, number, e.Original().Number)
	require.Equal(t, eventType, e.Event.Type)
}

func goOnWithStreams(t *testing.T, r *running) {
	t.Helper()
	ctx := t.Context()
	require.ErrorIs(t, add("account-1", 1, event("closed", "{}"))(ctx, r), eventstore.ErrWrongExpectedVersion)
	require.NoError(t, add("account-1", 2, event("closed", "{}"))(ctx, r))
	requireLast(t, r, "account-1", 3, "closed")
	// The server knows the ids of the events that were written last.
	require.NoError(t, add("transfer-2", eventstore.NoStream, event("taken", "1"))(ctx, r))
	same := event("noted", `"odd name"`)
	same.ID = idOf("Übersicht/%2f \"A: B\"", same)
	again, err := r.client.Append(ctx, "Übersicht/%2f \"A: B\"", eventstore.Any, []eventstore.EventData{same})
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(0), again.Last)
	requireLast(t, r, "Übersicht/%2f \"A: B\"", 0, "noted")

	require.NoError(t, add("deleted-soft", eventstore.NoStream, event("c", "3"))(ctx, r))
	requireLast(t, r, "deleted-soft", 2, "c")
	require.ErrorIs(t, add("deleted-hard", eventstore.Any, event("c", "3"))(ctx, r), eventstore.ErrStreamDeleted)
	require.NoError(t, r.server.WaitForProjections(ctx))
	requireLast(t, r, "$ce-transfer", 3, "taken")
}

func goOnWithUsers(t *testing.T, r *running) {
	t.Helper()
	require.NoError(t, r.client.Authenticate(t.Context(), eventstore.As("ada", "second")))
	for login, password := range map[string]string{"ada": "first", "bob": "first", "eve": "first"} {
		require.ErrorIs(t, r.client.Authenticate(t.Context(), eventstore.As(login, password)), eventstore.ErrNotAuthenticated, login)
	}
	require.NoError(t, r.admin.EnableUser(t.Context(), "bob"))
	require.NoError(t, r.client.Authenticate(t.Context(), eventstore.As("bob", "first")))
}

// goOnWithGroups gets what is behind the checkpoint, and what was parked.
func goOnWithGroups(t *testing.T, r *running) {
	t.Helper()
	g, err := persistent.Join(t.Context(), r.client, persistent.Config{Stream: groupStream, Group: "billing", AckEvery: 1})
	require.NoError(t, err)
	defer func() { require.NoError(t, g.Close()) }()
	for i, number := range []int64{6, 7, 8, 4, 5} {
		if i == 3 {
			require.NoError(t, r.admin.ReplayParked(t.Context(), groupStream, "billing"))
		}
		m, err := g.Recv(t.Context())
		require.NoError(t, err)
		require.Equal(t, number, m.Event.Number)
		require.NoError(t, g.Ack(t.Context(), m))
	}
}

// goOnWithFailures handles what the listener had skipped.
func goOnWithFailures(t *testing.T, r *running) {
	t.Helper()
	var types []string
	l, err := listener.New(r.client, listener.Config{Name: "skips", Stream: "account-1", OnFailure: listener.RetryThenSkip(0)},
		func(_ context.Context, e eventstore.ResolvedEvent) error {
			types = append(types, e.Event.Type)
			return nil
		})
	require.NoError(t, err)
	handled, err := l.ReplayFailed(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, handled)
	require.Equal(t, []string{"paid"}, types)
}
