package eventsrc_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

var errRefused = errors.New("connection refused")

func refuse(context.Context) error { return errRefused }

// hang returns when the caller gives up.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// The events are on one server. The snapshots are on another one, which is down.
func TestViewsWorkWithoutTheirSnapshots(t *testing.T) {
	for _, test := range []struct {
		name    string
		fault   func(context.Context) error
		longest time.Duration // of all calls together
	}{
		{"it refuses connections", refuse, 0},
		{"it does not answer", hang, 2 * time.Second}, // SnapshotTimeout, and only once
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				storage := eventsrc.Memory()
				snapshots := &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots(), before: test.fault}
				_, accounts := newAccounts(storage, accountConfig{Snapshots: snapshots, SnapshotEvery: 2, Logger: slog.New(slog.DiscardHandler)})
				start := time.Now()
				for range 5 {
					deposit(t, accounts, 2)
				}
				requireBalance(t, 10, accounts)
				require.Equal(t, test.longest, time.Since(start))

				snapshots.before = nil
				time.Sleep(time.Minute)
				deposit(t, accounts, 2)
				stored, err := accounts.Get(t.Context(), "7", eventsrc.Stored())
				require.NoError(t, err)
				require.Equal(t, int64(12), stored.Value.Cents, "it works again, and the view uses it")
			})
		})
	}
}

func TestSnapshotTimeoutIsNamedInTheLog(t *testing.T) {
	for _, operation := range []string{"read", "store", "remove"} {
		t.Run(operation, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				type named struct {
					ID   string
					Name string `personal:"ID"`
				}
				events := typed.NewRegistry[any](typed.JSON[Deposited]("deposited"))
				if operation == "remove" { // a view with personal data first looks for old snapshots to remove
					events = typed.NewRegistry[any](typed.JSON[Deposited]("deposited"), typed.JSON[named]("named")).Personal(typed.MemoryKeys())
				}
				var log bytes.Buffer
				snapshots := &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots()}
				if operation != "store" {
					snapshots.before = hang
				}
				counts := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "account", events), eventsrc.ViewConfig[any, int]{
					Name: "count", Evolve: func(n int, _ typed.Event[any]) int { return n + 1 },
					Snapshots: snapshots, SnapshotEvery: 1, Logger: slog.New(slog.NewTextHandler(&log, nil)),
				})
				_, err := counts.Update(t.Context(), "7", func(int) ([]any, error) {
					snapshots.before = hang
					return []any{Deposited{1}}, nil
				})
				require.NoError(t, err)
				require.Regexp(t, "operation="+operation+".*within SnapshotTimeout", log.String())
				require.NotContains(t, log.String(), "context")
			})
		})
	}
}

// Before a view stores a snapshot, it reads its own events back, within the same timeout.
func TestSnapshotTimeoutDoesNotBlameTheStorageForSlowEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		storage := &spy{Storage: eventsrc.Memory()}
		_, accounts := newAccounts(storage, accountConfig{
			Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 1, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		requireBalance(t, 0, accounts)
		storage.beforeRead = func(ctx context.Context, _ string) error { return hang(ctx) }
		deposit(t, accounts, 1)
		require.Contains(t, log.String(), "operation=store")
		require.NotContains(t, log.String(), "snapshot storage")
	})
}

// The server has stored the event, and then the connection hangs. Without this limit, Update would return at its deadline.
func TestUpdateDoesNotWaitForItsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client := srv.Client(t)
		_, accounts := newAccounts(eventsrc.On(client), accountConfig{
			Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: 1, SnapshotTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
		})
		requireBalance(t, 0, accounts)
		var mu sync.Mutex
		stored := false
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			mu.Lock()
			defer mu.Unlock()
			if stored && !f.FromServer {
				return eventstoretest.Drop
			}
			stored = stored || f.Command == messages.WriteEventsCompleted
			return eventstoretest.Pass
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		after, err := accounts.Update(ctx, "7", store(Deposited{1}))
		require.NoError(t, err)
		require.Equal(t, int64(1), after.Value.Cents)
		require.LessOrEqual(t, time.Since(start), time.Second)
	})
}

// Old events were deleted, so the balance needs the epoch. AllowTruncated is no reason to compute it without the epoch.
func TestAnEpochThatCannotBeReadIsAnError(t *testing.T) {
	for _, allow := range []bool{false, true} {
		snapshots := &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots()}
		cfg := accountConfig{Snapshots: snapshots, AllowTruncated: allow, Logger: slog.New(slog.DiscardHandler)}
		storage := eventsrc.Memory()
		_, accounts := newAccounts(storage, cfg)
		deposit(t, accounts, 3)
		requireEpoch(t, 2, accounts)

		_, accounts = newAccounts(storage, cfg)
		snapshots.before = refuse
		_, err := accounts.Get(t.Context(), "7")
		require.ErrorIs(t, err, errRefused)
		require.NotErrorIs(t, err, eventsrc.ErrTruncated, "that would be final")
		_, err = accounts.Update(t.Context(), "7", store(Deposited{1}))
		require.ErrorIs(t, err, errRefused)
		snapshots.before = nil
		requireBalance(t, 3, accounts)
	}
}

// SnapshotTimeout is for snapshots that only save time.
func TestALargeEpochOnASlowNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage, snapshots := eventsrc.Memory(), &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots()}
		cfg := accountConfig{Snapshots: snapshots, SnapshotTimeout: time.Second, Logger: slog.New(slog.DiscardHandler)}
		_, accounts := newAccounts(storage, cfg)
		deposit(t, accounts, 3)
		requireEpoch(t, 2, accounts)

		snapshots.before = func(ctx context.Context) error {
			select {
			case <-time.After(10 * time.Second):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		_, accounts = newAccounts(storage, cfg)
		requireBalance(t, 3, accounts)
	})
}

// $maxCount of the stream with the snapshots limits how many are kept.
func TestOldSnapshotsAreDeletedOnTheServer(t *testing.T) {
	for _, test := range []struct {
		name    string
		prepare func(t *testing.T, srv *eventstoretest.Server, accounts accountView)
	}{
		{"the first attempt to set the limit fails", func(t *testing.T, srv *eventstoretest.Server, _ accountView) {
			t.Helper()
			var once sync.Once
			srv.Intercept(func(f *eventstoretest.Frame) (fault eventstoretest.Fault) {
				if f.Command == messages.WriteEvents && bytes.Contains(f.Body, []byte("$$account_Account_snapshot-7")) {
					once.Do(func() { fault = eventstoretest.Answer(messages.NotAuthenticated, nil) })
				}
				return fault
			})
		}},
		{"Refresh stores the first snapshot", func(t *testing.T, _ *eventstoretest.Server, accounts accountView) {
			t.Helper()
			deposit(t, accounts, 1) // one event is too few for a snapshot
			_, err := accounts.Refresh(t.Context(), "7")
			require.NoError(t, err)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
			client := srv.Client(t)
			var log strings.Builder
			_, accounts := newAccounts(eventsrc.On(client), accountConfig{
				Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: 2, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			test.prepare(t, srv, accounts)
			for range 50 {
				deposit(t, accounts, 1)
			}
			kept := 0
			for _, err := range client.ReadStream(t.Context(), "account_Account_snapshot-7", eventstore.Start) {
				require.NoError(t, err)
				kept++
			}
			require.Equal(t, 10, kept, log.String())
		})
	}
}

func TestADeletedStreamOfSnapshotsGetsItsLimitBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		snapshots := eventsrc.SnapshotsOn(c)
		require.NoError(t, snapshots.Store(t.Context(), "s", eventsrc.Snapshot{}, 10))
		_, err := c.Delete(t.Context(), "s", eventstore.Any)
		require.NoError(t, err)
		for range 10 {
			require.NoError(t, snapshots.Store(t.Context(), "s", eventsrc.Snapshot{}, 10))
		}
		m, err := c.Metadata(t.Context(), "s")
		require.NoError(t, err)
		require.EqualValues(t, 10, m.MaxCount)
	})
}

func TestAViewUsesTheLoggerOfItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		snapshots := &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots(), before: refuse}
		_, accounts := newAccounts(eventsrc.On(c), accountConfig{Snapshots: snapshots})
		deposit(t, accounts, 1)
		require.Contains(t, log.String(), "cannot use a snapshot")
	})
}

func TestACanceledCallDoesNotBlameTheSnapshots(t *testing.T) {
	for _, isCanceled := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			hangs := func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			}
			_, accounts := newAccounts(eventsrc.Memory(), accountConfig{
				Snapshots: &snapshotSpy{SnapshotStorage: eventsrc.MemorySnapshots(), before: hangs}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if isCanceled {
				time.AfterFunc(time.Millisecond, cancel)
			}
			_, err := accounts.Get(ctx, "7")
			require.Error(t, err)
			require.Equal(t, isCanceled, log.Len() == 0, log.String())
		})
	}
}

func TestStoreWithKeepZeroKeepsTheNewSnapshot(t *testing.T) {
	for name, storage := range map[string]eventsrc.SnapshotStorage{
		"memory": eventsrc.MemorySnapshots(),
		"server": eventsrc.SnapshotsOn(eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)),
	} {
		for i := range int64(3) {
			require.NotPanics(t, func() {
				require.NoError(t, storage.Store(t.Context(), "s", eventsrc.Snapshot{Sequence: i}, 0), name)
			}, name)
		}

		var kept []int64
		for s, err := range storage.Snapshots(t.Context(), "s") {
			require.NoError(t, err, name)
			kept = append(kept, s.Sequence)
		}
		require.Equal(t, []int64{2}, kept, name)
	}
}
