package compat

import (
	"context"
	"errors"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

type opened struct {
	Owner string `json:"owner"`
}

func TestAppendAndRead(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	result, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{eventstore.JSONEvent("opened", opened{Owner: "Ada"})})
	require.NoError(t, err)
	result, err = client.Append(ctx, "account-7", result.Last, []eventstore.EventData{{Type: "noted", Data: []byte("plain bytes")}}, eventstore.As("admin", "changeit"))
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(1), result.Last)

	_, err = client.Append(ctx, "account-7", 41, []eventstore.EventData{{Type: "noted"}})
	require.ErrorIs(t, err, eventstore.ErrWrongVersion)
	require.False(t, eventstore.MaybeApplied(err))
	var wrong *eventstore.WrongVersionError
	require.ErrorAs(t, err, &wrong)
	require.Equal(t, eventstore.ExpectedVersion(1), wrong.Actual)

	var types []string
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.End, eventstore.Backward(), eventstore.Limit(2)) {
		require.NoError(t, err)
		types = append(types, e.Event.Type)
	}
	require.Equal(t, []string{"noted", "opened"}, types)

	slice, err := client.ReadSlice(ctx, "account-7", eventstore.At(0), 1)
	require.NoError(t, err)
	var data opened
	require.NoError(t, slice.Events[0].Event.Decode(&data))
	require.Equal(t, "Ada", data.Owner)
	require.Equal(t, int64(1), slice.Next)
	require.False(t, slice.EndOfStream)

	_, err = client.LastEvent(ctx, "account-8")
	if !errors.Is(err, eventstore.ErrStreamNotFound) {
		t.Fatal(err)
	}
}

func TestReadEverythingThatMatchesAFilter(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "opened", "paid")
	write(ctx, t, client, "order-1", "placed")
	filter := eventstore.StreamPrefix("account-", "order-")
	var found []string
	var last eventstore.From
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.PageSize(2)) {
		require.NoError(t, err)
		if filter.Match(e.Event) {
			found = append(found, e.Event.Type)
		}
		last = e.Checkpoint()
	}
	require.Equal(t, []string{"opened", "paid", "placed"}, found)
	write(ctx, t, client, "order-1", "shipped")
	page, err := client.ReadAllSlice(ctx, last, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	require.Equal(t, "shipped", page.Events[0].Original().Type)
}

func TestATransactionAndWritesThatAreNotWaitedFor(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	tx, err := client.StartTransaction(ctx, "transfer", eventstore.NoStream)
	require.NoError(t, err)
	require.NoError(t, tx.Write(ctx, []eventstore.EventData{{Type: "taken"}, {Type: "given"}}))
	committed, err := client.ContinueTransaction(tx.ID()).Commit(ctx)
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(1), committed.Last)

	var writes []*eventstore.PendingWrite
	for range 10 {
		writes = append(writes, client.AppendAsync(ctx, "transfer", eventstore.Any, []eventstore.EventData{{Type: "noted"}}))
	}
	for _, w := range writes {
		_, err := w.Wait(ctx)
		require.NoError(t, err)
	}
	last, err := client.LastEvent(ctx, "transfer")
	require.NoError(t, err)
	require.Equal(t, int64(11), last.Event.Number)
}

func TestMetadataAndDeletes(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "a", "b", "c")
	m, err := client.Metadata(ctx, "account-7")
	require.NoError(t, err)
	m.MaxCount = 2
	m.MaxAge = time.Hour
	m.ACL = &eventstore.ACL{Read: []string{eventstore.RoleAll}, Write: []string{"teller"}}
	_, err = client.SetMetadata(ctx, "account-7", m.Version, m)
	require.NoError(t, err)
	slice, err := client.ReadSlice(ctx, "account-7", eventstore.Start, 10)
	require.NoError(t, err)
	require.Len(t, slice.Events, 2)

	_, err = client.Delete(ctx, "account-7", eventstore.Any)
	require.NoError(t, err)
	exists, err := client.StreamExists(ctx, "account-7")
	require.NoError(t, err)
	require.False(t, exists)
	require.NoError(t, client.Undelete(ctx, "account-7"))
	_, err = client.HardDelete(ctx, "account-7", eventstore.Any)
	require.NoError(t, err)
	_, err = client.LastEvent(ctx, "account-7")
	require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
}

func TestSubscribe(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "opened")
	caughtUp := make(chan subscription.Notice, 1)
	sub, err := subscription.Open(ctx, client, subscription.Config{
		Stream: "account-7",
		From:   eventstore.Start,
		OnNotice: func(n subscription.Notice) {
			if n.Kind == subscription.CaughtUp {
				caughtUp <- n
			}
		},
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, sub.Close()) }()
	e, err := sub.Recv(ctx)
	require.NoError(t, err)
	require.Equal(t, "opened", e.Event.Type)

	write(ctx, t, client, "account-7", "paid")
	for e, err := range sub.Events(ctx) {
		require.NoError(t, err)
		require.Equal(t, "paid", e.Event.Type)
		break
	}
	require.Equal(t, eventstore.After(1), sub.Checkpoint())
	require.Equal(t, eventstore.After(0), (<-caughtUp).Checkpoint)
}

// calls is a hook of a user's own.
type calls struct {
	began, attempts, dialed, connected atomic.Int32
	lost                               chan string // addresses
}

func (c *calls) OnCallStart(eventstore.CallStartInfo)        { c.began.Add(1) }
func (c *calls) OnCallEnd(info eventstore.CallEndInfo)       { c.attempts.Add(int32(info.Attempts)) }
func (c *calls) OnDial(eventstore.DialInfo)                  { c.dialed.Add(1) }
func (c *calls) OnConnect(eventstore.ConnectInfo)            { c.connected.Add(1) }
func (c *calls) OnDisconnect(info eventstore.DisconnectInfo) { c.lost <- info.Addr }

// nodes is a resolver of a user's own.
type nodes []string

func (n nodes) Resolve(context.Context) (string, error) { return n[0], nil }

func TestHooksAResolverAndADialer(t *testing.T) {
	srv, err := server.Start(server.Config{HTTP: server.Off})
	require.NoError(t, err)
	_, addr, _ := strings.Cut(srv.URL(), "//")
	hook := &calls{lost: make(chan string, 1)}
	var dialer net.Dialer
	client, err := eventstore.Connect(t.Context(), srv.URL(),
		eventstore.WithResolver(nodes{addr}),
		eventstore.WithDialer(dialer.DialContext),
		eventstore.WithHooks(hook),
		eventstore.WithName("books"),
		eventstore.WithTimeout(5*time.Second),
		eventstore.WithHeartbeat(time.Second, 2*time.Second),
		eventstore.WithMaxAttempts(3),
	)
	require.NoError(t, err)
	require.NoError(t, client.Ping(t.Context()))
	require.Equal(t, eventstore.Connected, client.State().Phase)
	require.Equal(t, addr, client.State().Addr)
	require.Equal(t, int32(1), hook.began.Load())
	require.Equal(t, int32(1), hook.attempts.Load())
	require.Equal(t, int32(1), hook.dialed.Load())
	require.Equal(t, int32(1), hook.connected.Load())
	require.NoError(t, srv.Close())
	require.Equal(t, addr, <-hook.lost)
	require.NoError(t, client.Close())
}

func TestTargets(t *testing.T) {
	for _, c := range []struct{ target, scheme, addr string }{
		{"tcp://admin:changeit@node", "tcp", "node:1113"},
		{"tls://node:1115", "tcp", "node:1115"},
		{"discover://cluster.example", "discover", "cluster.example:2113"},
		{"gossip://a:2113,b:2123?preference=follower", "gossip", "a:2113,b:2123"},
		{"ConnectTo=tcp://node:1113; HeartbeatTimeout=500", "tcp", "node:1113"},
	} {
		target, err := eventstore.ParseTarget(c.target)
		require.NoError(t, err)
		require.Equal(t, c.scheme, target.Scheme)
		require.Equal(t, c.addr, target.Addr)
	}
	for _, option := range []string{
		"name=billing", "timeout=7s", "heartbeatInterval=2s", "heartbeatTimeout=1.5s", "maxAttempts=3", "reconnectDelay=100ms",
		"maxInFlight=5000", "maxInFlightBytes=67108864", "queue=10", "failFast=true", "readOnly=true", "authenticate=true",
		"requireLeader=false", "preference=leader", "preference=follower", "preference=readOnlyReplica", "preference=random",
		"gossip=http", "gossip=https", "gossipTimeout=1s", "tls=true", "tls=true&tlsServerName=node", "tls=true&tlsInsecureSkipVerify=true",
	} {
		_, err := eventstore.ParseHTTPSide("gossip://admin:changeit@a:2113?" + option) // it checks the options and connects to nothing
		require.NoError(t, err, option)
	}
	_, err := eventstore.ParseHTTPSide("gossip://a:2113?noSuchOption=1")
	require.ErrorIs(t, err, eventstore.ErrArgument)

	cert, _ := certificate(t, t.TempDir())
	_, err = eventstore.ParseHTTPSide("gossip://a:2113?" + url.Values{"tls": {"true"}, "tlsCA": {cert}}.Encode())
	require.NoError(t, err)
}

func TestConnectionStringsOfTheDotNetClient(t *testing.T) {
	for _, text := range []string{
		"ConnectTo=tcp://admin:changeit@node:1113", "ConnectTo=discover://cluster.example:2113", "ClusterDns=cluster.example",
		"ClusterDns=cluster.example; ExternalGossipPort=2113", "ClusterDns=cluster.example; GossipPort=2113",
		"GossipSeeds=a:2113,b:2113", "GossipSeeds=http://a:2113", "GossipSeeds=https://a:2113; UseSslConnection=true",
	} {
		_, err := eventstore.ParseHTTPSide(text)
		require.NoError(t, err, text)
	}
	for _, option := range []string{
		"DefaultUserCredentials=admin:changeit", "MaxConcurrentItems=100", "MaxRetries=-1", "RequireMaster=true", "RequireLeader=false",
		"ReconnectionDelay=100", "OperationTimeout=7000", "HeartbeatInterval=750", "HeartbeatTimeout=1500", "UseSslConnection=true",
		"TargetHost=node", "ValidateServer=false", "SkipCertificateValidation=true", "GossipTimeout=1000", "NodePreference=Master",
		"NodePreference=Slave", "NodePreference=Leader", "NodePreference=Follower", "NodePreference=ReadOnlyReplica", "NodePreference=Random",
		"MaxQueueSize=5000", "MaxReconnections=10", "MaxDiscoverAttempts=10", "ClientConnectionTimeout=1000",
		"OperationTimeoutCheckPeriod=1000", "VerboseLogging=true", "CompatibilityMode=auto", "QueueTimeout=0", "FailOnNoServerResponse=false",
	} {
		_, err := eventstore.ParseHTTPSide("GossipSeeds=a:2113,b:2113; " + option)
		require.NoError(t, err, option)
	}
	_, err := eventstore.ParseHTTPSide("GossipSeeds=a:2113; NoSuchKey=1")
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

func TestClusterOptions(t *testing.T) {
	preference, err := cluster.ParsePreference("follower")
	require.NoError(t, err)
	require.Equal(t, cluster.Follower, preference)

	group := eventstoretest.Cluster(t, 3)
	client, err := eventstore.Connect(t.Context(), group.URL(), eventstore.WithPreference(cluster.Follower), eventstore.WithRequireLeader(false))
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	require.NoError(t, client.Ping(t.Context()))
	require.NotContains(t, group.NodeURL(group.Leader()), client.State().Addr)

	seeds := make([]string, group.Nodes())
	for id := range seeds {
		_, seeds[id], _ = strings.Cut(group.HTTPURL(id), "//")
	}
	gossip, err := cluster.NewGossip(cluster.Config{Seeds: seeds, Preference: cluster.Leader, Timeout: 30 * time.Second})
	require.NoError(t, err)
	leader, err := gossip.Resolve(t.Context())
	require.NoError(t, err)
	require.Contains(t, group.NodeURL(group.Leader()), leader)
}

// echo is a request of a user's own.
type echo string

func (echo) Command() messages.Command           { return messages.Ping }
func (e echo) AppendTo(b []byte) ([]byte, error) { return append(b, e...), nil }

// answers is a waiter of a user's own.
type answers chan string

func (a answers) Reply(command messages.Command, body []byte) {
	a <- command.String() + " " + string(body)
}
func (a answers) End(err error) { a <- err.Error() }

func TestMessagesWithAndWithoutTheClient(t *testing.T) {
	ctx := t.Context()
	srv, client := connect(t)
	reply, err := client.Call(ctx, echo("hello"))
	require.NoError(t, err)
	require.Equal(t, messages.Pong, reply.Command)
	require.Equal(t, "hello", string(reply.Body))

	_, addr, _ := strings.Cut(srv.URL(), "//")
	c, err := conn.Dial(ctx, conn.Config{Addr: addr, Name: "by hand", Timeout: 5 * time.Second})
	require.NoError(t, err)
	defer c.Close()
	got := make(answers, 1)
	require.NoError(t, c.Call(c.NextTicket(), echo("again"), nil, got, false))
	require.Equal(t, "Pong again", <-got)
}

// The texts of exported names do not cover this, because Transport returns a type of an internal package.
func TestLoggerOfTheTransport(t *testing.T) {
	_, client := connect(t)
	require.NotNil(t, client.Logger())
	require.Same(t, client.Logger(), client.Transport().Logger())
}
