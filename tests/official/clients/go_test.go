package clients

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/kurrent-io/KurrentDB-Client-Go/kurrentdb"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func connect(t *testing.T, target string) *kurrentdb.Client {
	t.Helper()
	config, err := kurrentdb.ParseConnectionString(target + longTimeouts)
	require.NoError(t, err)
	config.Logger = kurrentdb.NoopLogging()
	client, err := kurrentdb.NewClient(config)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client
}

// appendOne appends an event to the stream s. It repeats the append until that succeeds, as an application would.
func appendOne(t *testing.T, client *kurrentdb.Client, expected kurrentdb.StreamState) *kurrentdb.WriteResult {
	t.Helper()
	event := kurrentdb.EventData{EventID: uuid.New(), EventType: "t"}
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		result, err := client.AppendToStream(t.Context(), "s", kurrentdb.AppendToStreamOptions{StreamState: expected}, event)
		if err == nil || time.Now().After(end) {
			require.NoError(t, err)
			return result
		}
	}
}

// In the dialect 4.1, the HTTP port has TLS only for those who ask for it. Reading $all needs the login.
func TestBothClientsSeeTheSameAcrossACut(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.TLS())
	official := connect(t, srv.GRPCURL())
	sub, err := official.SubscribeToAll(t.Context(), kurrentdb.SubscribeToAllOptions{From: kurrentdb.End{}})
	require.NoError(t, err)
	srv.Cut()
	for message := sub.Recv(); message.SubscriptionDropped == nil; message = sub.Recv() {
		require.Nil(t, message.EventAppeared)
	}
	result := appendOne(t, official, kurrentdb.NoStream{})
	for e, err := range srv.Client(t).ReadAll(t.Context(), eventstore.Start) {
		require.NoError(t, err)
		if e.Event.Stream == "s" {
			require.EqualValues(t, result.CommitPosition, e.Position.Commit)
			return
		}
	}
	t.Error("the TCP client does not see the event")
}

func TestTheOfficialClientFindsTheNextLeader(t *testing.T) {
	t.Parallel() // it mostly waits
	nodes := eventstoretest.Cluster(t, 3, eventstoretest.TLS())
	client := connect(t, nodes.GRPCURL())
	appendOne(t, client, kurrentdb.NoStream{})
	nodes.Kill(nodes.Leader())
	require.EqualValues(t, 1, appendOne(t, client, kurrentdb.Revision(0)).NextExpectedVersion)
}
