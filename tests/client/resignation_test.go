package client_test

import (
	"context"
	"log/slog"
	"net/http/httptrace"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

// onSecureGRPCCluster runs a test in virtual time.
func onSecureGRPCCluster(t *testing.T, test func(*testing.T, *eventstoretest.ClusterServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // until the nodes' handlers have ended
		newest := eventstoretest.WithServer(server.Config{Dialect: server.Dialect261()})
		test(t, eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.TLS(), newest))
	})
}

func targetOf(nodes *eventstoretest.ClusterServer) string {
	return "kurrentdb+discover://admin:changeit@" + path.Base(nodes.HTTPURL(0)) + "?tlsVerifyCert=false"
}

// discoverAndAppend connects over gRPC, and stores event 0.
func discoverAndAppend(ctx context.Context, t *testing.T, nodes *eventstoretest.ClusterServer, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	opts = append(opts, eventstore.WithDialer(nodes.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	c, err := eventstore.Connect(ctx, targetOf(nodes), opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	return c
}

// countPasswords returns a context for Connect that counts the gRPC calls with credentials.
func countPasswords(ctx context.Context) (context.Context, *atomic.Int64) {
	calls := new(atomic.Int64)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaderField: func(key string, _ []string) {
		if key == "authorization" {
			calls.Add(1)
		}
	}}), calls
}

// A node hashes the password for each call, and after a resignation all clients come at once.
func TestAResignationCostsFewCallsWithAPassword(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		counting, calls := countPasswords(t.Context())
		c := discoverAndAppend(counting, t, nodes)
		time.Sleep(6 * time.Second) // the call of that append has ended
		nodes.Elect(nodes.Followers()[0])
		calls.Store(0)
		require.NoError(t, appendWithin(t, c, time.Minute))
		t.Log(calls.Load(), "calls with a password")
		require.Positive(t, calls.Load())
		require.LessOrEqual(t, calls.Load(), int64(5))
	})
}

func TestAnAppendThatAFormerLeaderRefusesIsNotApplied(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		c := discoverAndAppend(t.Context(), t, nodes, eventstore.WithMaxAttempts(1))
		nodes.Elect(nodes.Followers()[0])
		err := appendWithin(t, c, time.Minute)
		require.ErrorIs(t, err, eventstore.ErrRetriesExhausted)
		require.False(t, eventstore.MaybeApplied(err), err)
	})
}

func TestAUserWhoMayOnlyWriteOutlastsAResignation(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		owner := nodes.Client(t)
		users, err := admin.New(targetOf(nodes), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		require.NoError(t, users.CreateUser(t.Context(), admin.NewUser{Login: "sensor", FullName: "Sensor", Password: "secret"}))
		acl := &eventstore.ACL{Read: []string{"$admins"}, Write: []string{"sensor"}}
		require.NoError(t, owner.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: acl}))
		c := discoverAndAppend(t.Context(), t, nodes, eventstore.WithCredentials("sensor", "secret"))
		for want := range int64(3) {
			nodes.Elect(nodes.Followers()[0])
			written, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
			require.NoError(t, err)
			require.EqualValues(t, want+1, written.Last)
		}
	})
}
