package pgxstore_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

func (l *library) scavenge() {
	l.Helper()
	require.NoError(l, errorOf(l.client.Scavenge(l.ctx)))
}

func isReady(ctx context.Context, l *listener.Listener) bool {
	reply := httptest.NewRecorder()
	listener.ReadyHandler(l).ServeHTTP(reply, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
	return reply.Code == http.StatusOK
}

func TestANewBuildRefusesRemovedEvents(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*library) error{
		"truncated":    func(l *library) error { return l.client.TruncateBefore(l.ctx, "book-1", 1) },
		"deleted":      func(l *library) error { return errorOf(l.client.Delete(l.ctx, "book-1", eventstore.Any)) },
		"hard-deleted": func(l *library) error { return errorOf(l.client.HardDelete(l.ctx, "book-1", eventstore.Any)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLibrary(t)
			l.write("book-1", Shelved{"Emma"}, Lost{})
			l.write("book-2", Shelved{"Ulysses"})
			require.NoError(t, remove(l))

			old, stop := l.run(books(1, booksDDL))
			require.Len(t, l.texts(old, allBooks), 2, "$all has the events until a scavenge")
			stop()
			l.scavenge()
			old, _ = l.run(books(1, booksDDL))
			require.Len(t, l.texts(old, allBooks), 2, "a complete build stays complete")

			next := l.open(books(2, booksDDL), listener.Config{})
			err := next.Listener.Run(l.ctx)
			require.ErrorIs(t, err, subscription.ErrTruncated)
			require.ErrorContains(t, err, "0@book-1")
			require.Empty(t, l.texts(l.pool, `SELECT id FROM `+next.Listener.Name()+`.books`))
			require.ErrorIs(t, errorOf(next.Exec(l.ctx, allBooks)), subscription.ErrTruncated)

			next = l.open(books(2, booksDDL), listener.Config{AllowTruncated: true})
			l.start(next)
			require.Equal(t, []string{"Ulysses 0"}, l.texts(next, allBooks))
		})
	}
}

func TestAScavengeDuringABuildIsNoticed(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{0, 2} {
		l := newLibrary(t)
		l.write("book-1", Shelved{"Emma"}, Lost{})
		l.write("book-2", Shelved{"Ulysses"})
		require.NoError(t, l.client.TruncateBefore(l.ctx, "book-1", 1))

		// The program's OnInit comes after the first check, and before the first event.
		scavenge := func(ctx context.Context) error { return errorOf(l.client.Scavenge(ctx)) }
		cfg := listener.Config{Partitions: partitions, OnInit: scavenge}
		b := l.open(books(1, booksDDL), cfg)
		require.ErrorIs(t, b.Listener.Run(l.ctx), subscription.ErrTruncated)
		require.Equal(t, []string{"2"}, l.texts(l.pool, `SELECT id FROM `+b.Listener.Name()+`.books`), "the build lacks a book")
		require.False(t, isReady(l.ctx, b.Listener))

		// Other processes come to the same result by themselves.
		l.exec(`UPDATE read_models SET claimed_until = now()`)
		require.ErrorIs(t, errorOf(l.open(books(1, booksDDL), cfg).Exec(l.ctx, allBooks)), subscription.ErrTruncated)
		l.exec(`UPDATE read_models SET claimed_until = now()`)
		require.ErrorIs(t, l.open(books(1, booksDDL), cfg).Listener.Run(l.ctx), subscription.ErrTruncated)
	}
}

// checkCounter counts the checks for removed events in a log.
type checkCounter struct{ atomic.Int32 }

func (c *checkCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "checking that no event") {
		c.Add(1)
	}
	return len(line), nil
}

func TestOneOfManyProcessesCompletesABuildThatNobodyRuns(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})

	// A job fills the build. Another process has claimed the last check, and dies.
	job := l.open(books(1, booksDDL), listener.Config{})
	l.exec(`UPDATE read_models SET claimed_until = 'infinity'`)
	stop := l.start(job)
	require.NoError(t, job.Listener.WaitFor(l.ctx, "book-1", 0))
	l.requireWaits(job)
	stop()

	var checks checkCounter
	var replicas sync.WaitGroup
	for range 10 {
		b := l.open(books(1, booksDDL), listener.Config{Logger: slog.New(slog.NewTextHandler(&checks, nil))})
		replicas.Go(func() { assert.NoError(t, errorOf(b.Exec(l.ctx, allBooks))) })
	}
	l.exec(`UPDATE read_models SET claimed_until = now()`)
	replicas.Wait()
	require.LessOrEqual(t, checks.Load(), int32(2), "a second one checks only if the first stalls for seconds")
}

func TestCatchUpCompletesABuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})

	b, _ := l.run(books(1, booksDDL))
	require.NoError(t, b.Listener.CatchUp(l.ctx))
	require.Equal(t, []string{"true"}, l.texts(l.pool, `SELECT is_complete::text FROM read_models`))
}
