package redissnapshots_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/redissnapshots"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
	"github.com/goeventstore/eventstore/typed"
)

func TestSnapshots(t *testing.T) {
	s := start(t)
	storagetest.RunSnapshots(t, func(t *testing.T) eventsrc.SnapshotStorage { return redissnapshots.New(s.client(t, nil), "test:") })
}

// Snapshots that earlier versions have stored. These strings never change.
func TestSnapshotsOfEarlierVersions(t *testing.T) {
	client := start(t).client(t, nil)
	require.NoError(t, client.RPush(t.Context(), "bank:account_Account_snapshot-7",
		`{"sequence":41,"event":"11111111-1111-1111-1111-111111111111","time":"2026-12-23T19:00:00.1234567Z","version":"3.03cd9d83",`+
			`"values":{"":{"value":{"Cents":100},"sequence":40,"time":"2026-12-23T18:00:00Z"}}}`,
		`{"sequence":20,"event":"22222222-2222-2222-2222-222222222222","time":"2026-12-22T19:00:00Z","version":"3.03cd9d83",`+
			`"values":{"":{"deleted":true,"sequence":20,"time":"2026-12-22T19:00:00Z"}}}`,
	).Err())
	var found []eventsrc.Snapshot
	for snapshot, err := range redissnapshots.New(client, "bank:").Snapshots(t.Context(), "account_Account_snapshot-7") {
		require.NoError(t, err)
		found = append(found, snapshot)
	}
	at := func(day, hour, nanoseconds int) time.Time {
		return time.Date(2026, 12, day, hour, 0, 0, nanoseconds, time.UTC)
	}
	require.Equal(t, []eventsrc.Snapshot{
		{
			Sequence: 41, Event: uuid.MustParse("11111111-1111-1111-1111-111111111111"), Time: at(23, 19, 123456700), Version: "3.03cd9d83",
			Values: map[string]eventsrc.SnapshotValue{"": {Value: []byte(`{"Cents":100}`), Sequence: 40, Time: at(23, 18, 0)}},
		},
		{
			Sequence: 20, Event: uuid.MustParse("22222222-2222-2222-2222-222222222222"), Time: at(22, 19, 0), Version: "3.03cd9d83",
			Values: map[string]eventsrc.SnapshotValue{"": {Deleted: true, Sequence: 20, Time: at(22, 19, 0)}},
		},
	}, found)
}

func TestASnapshotThatCannotBeDecodedHidesNoOther(t *testing.T) {
	client := start(t).client(t, nil)
	require.NoError(t, client.RPush(t.Context(), "a", "{", `{"sequence":5}`).Err())
	var errs []error
	var found []int64
	for snapshot, err := range redissnapshots.New(client, "").Snapshots(t.Context(), "a") {
		errs, found = append(errs, err), append(found, snapshot.Sequence)
	}
	require.Len(t, errs, 2)
	require.ErrorContains(t, errs[0], `0 of "a"`)
	require.NoError(t, errs[1])
	require.Equal(t, int64(5), found[1])
}

type (
	deposited struct{ Cents int64 }
	account   struct{ Cents int64 }
)

// program is a program that has just started, with its log.
type program struct {
	accounts *eventsrc.View[deposited, account]
	evolved  int // how many events it has evolved
	log      bytes.Buffer
}

func newProgram(events eventsrc.Storage, client *redis.Client) *program {
	p := &program{}
	stream := eventsrc.NewStream(events, "account", typed.NewRegistry[deposited](typed.JSON[deposited]("money-deposited")))
	p.accounts = eventsrc.NewView(stream, eventsrc.ViewConfig[deposited, account]{
		Evolve: func(a account, e typed.Event[deposited]) account {
			p.evolved++
			a.Cents += e.Value.Cents
			return a
		},
		Snapshots: redissnapshots.New(client, ""), SnapshotEvery: 10, Logger: slog.New(slog.NewTextHandler(&p.log, nil)),
	})
	return p
}

func (p *program) deposit(t *testing.T, times int) (cents int64) {
	t.Helper()
	for range times {
		after, err := p.accounts.Update(t.Context(), "7", func(account) ([]deposited, error) { return []deposited{{1}}, nil })
		require.NoError(t, err)
		cents = after.Value.Cents
	}
	return cents
}

// shortTimeoutConn is a connection with a short timeout for reads while Redis is suspended. At other times a busy
// machine could miss that timeout.
type shortTimeoutConn struct {
	*net.UnixConn
	suspended *atomic.Bool
}

func (c shortTimeoutConn) SetReadDeadline(deadline time.Time) error {
	if c.suspended.Load() {
		deadline = time.Now().Add(20 * time.Millisecond)
	}
	return c.UnixConn.SetReadDeadline(deadline)
}

// Redis is killed, and later it does not answer. Views work in both cases. Afterwards they use the snapshots again.
func TestOutages(t *testing.T) {
	s, events := start(t), eventsrc.Memory()
	var suspended atomic.Bool
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return shortTimeoutConn{c.(*net.UnixConn), &suspended}, nil
	}
	options := func() *redis.Options {
		return &redis.Options{Dialer: dial, DialerRetryTimeout: time.Millisecond, MaxRetries: -1}
	}
	connected := newProgram(events, s.client(t, options()))
	require.Equal(t, int64(20), connected.deposit(t, 20))
	require.Empty(t, connected.log.String())

	s.stop()
	require.Equal(t, int64(40), connected.deposit(t, 20))
	require.Contains(t, connected.log.String(), "snapshot")
	started := newProgram(events, s.client(t, options()))
	require.Equal(t, int64(41), started.deposit(t, 1))
	require.Greater(t, started.evolved, 40, "it has read all events")

	s.run(t)
	started = newProgram(events, s.client(t, options()))
	require.Equal(t, int64(42), started.deposit(t, 1))
	require.Less(t, started.evolved, 40, "it has used the snapshot from before the outage")
	require.Equal(t, int64(62), connected.deposit(t, 20), "the client connects again")

	require.NoError(t, syscall.Kill(s.pid, syscall.SIGSTOP))
	suspended.Store(true)
	started = newProgram(events, s.client(t, options()))
	require.Equal(t, int64(63), started.deposit(t, 1))
	require.Equal(t, int64(83), connected.deposit(t, 20))
	require.NoError(t, syscall.Kill(s.pid, syscall.SIGCONT))
	suspended.Store(false)
	require.NoError(t, s.client(t, nil).Ping(t.Context()).Err())
	connected.log.Reset()
	connected.deposit(t, 20)
	started = newProgram(events, s.client(t, options()))
	require.Equal(t, int64(104), started.deposit(t, 1))
	require.Less(t, started.evolved, 20)
	require.Empty(t, connected.log.String())
}
