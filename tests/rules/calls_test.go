package rules

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// fate is what becomes of a call whose first attempt goes wrong.
type fate string

const (
	sentAgain    fate = "is sent again and succeeds"
	foundApplied fate = "succeeds without being sent again"
	failsPlainly fate = "fails, and was not applied"
	failsInDoubt fate = "fails with MaybeApplied"
)

// callKind is a column of the table.
type callKind int

const (
	query    callKind = iota // changes nothing
	numbered                 // an append with an exact version, which the server recognizes
	searched                 // an append with Any, for which the client looks
	checked                  // a delete or an append to several streams, for which the client looks
	blind                    // any other change
)

// call works on the stream "orders", which has one event.
type call struct {
	name    string
	kind    callKind
	command messages.Command
	methods []string // of gRPC; empty if it needs TCP
	do      func(context.Context, *eventstore.Client) error
	// applied returns how often the call has taken effect.
	applied func(*testing.T, *eventstore.Client) int
}

var (
	oneEvent      = []eventstore.EventData{{Type: "paid"}}
	appendMethods = []string{"Streams/Append", "Streams/BatchAppend"}
)

var calls = []call{
	{"read", query, messages.ReadEvent, []string{"Streams/Read"}, readLast, nil},
	{"subscribe", query, messages.SubscribeToStream, []string{"Streams/Read"}, subscribe, nil},
	{"append with a version", numbered, messages.WriteEvents, appendMethods, appendWith(0), newEvents},
	{"append with Any", searched, messages.WriteEvents, appendMethods, appendWith(eventstore.Any), newEvents},
	{"append to streams", checked, tcpext.AppendStreams, []string{"StreamsService/AppendRecords"}, appendToStreams, newEvents},
	{"delete with a version", checked, messages.DeleteStream, []string{"Streams/Delete"}, deleteWith(0), deletions},
	{"delete with Any", checked, messages.DeleteStream, []string{"Streams/Delete"}, deleteWith(eventstore.Any), deletions},
	{"hard delete", checked, messages.DeleteStream, []string{"Streams/Tombstone"}, hardDelete, deletions},
	{"commit", blind, messages.TransactionCommit, nil, commit, newEvents},
	{"create a group", blind, messages.CreatePersistentSubscription, []string{"PersistentSubscriptions/Create"}, createGroup, groups},
}

// attemptEnding is a row of the table. Each protocol causes it in its own way, or not at all.
type attemptEnding struct {
	name string
	tcp  *frameFault
	grpc func(*grpcproxy.Proxy, *grpcproxy.Call)
	// then is what the program does while it waits for the reply. It is optional.
	then  func(*eventstore.Client, context.CancelFunc)
	fates [blind + 1]fate
}

type frameFault struct {
	fault     eventstoretest.Fault
	hitsReply bool
}

func atRequest(f eventstoretest.Fault) *frameFault { return &frameFault{fault: f} }
func atReply(f eventstoretest.Fault) *frameFault   { return &frameFault{fault: f, hitsReply: true} }

var (
	afterLostRequest = [...]fate{sentAgain, sentAgain, sentAgain, sentAgain, failsInDoubt}
	afterLostReply   = [...]fate{sentAgain, sentAgain, foundApplied, foundApplied, failsInDoubt}
	afterGivingUp    = [...]fate{failsPlainly, failsInDoubt, failsInDoubt, failsInDoubt, failsInDoubt}
)

var attemptEndings = []attemptEnding{
	{
		name: "not ready", tcp: atRequest(eventstoretest.NotReady()), grpc: refuseWith(rpc.Unavailable, "Server Is Not Ready"),
		fates: [...]fate{sentAgain, sentAgain, sentAgain, sentAgain, sentAgain},
	},
	{
		name: "wrong password", tcp: atRequest(eventstoretest.NotAuthenticated()), grpc: refuseWith(rpc.Unauthenticated, ""),
		fates: [...]fate{failsPlainly, failsPlainly, failsPlainly, failsPlainly, failsPlainly},
	},
	{
		name: "the request is lost", tcp: atRequest(eventstoretest.Drop), fates: afterLostRequest,
		grpc: func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.Silence() },
	},
	{
		name: "cut before the request", tcp: atRequest(eventstoretest.Cut), fates: afterLostRequest,
		grpc: func(p *grpcproxy.Proxy, c *grpcproxy.Call) {
			c.Silence()
			time.AfterFunc(time.Second, p.Crash)
		},
	},
	{
		name: "a proxy gives up", fates: afterLostRequest,
		grpc: func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.End(http.StatusGatewayTimeout) },
	},
	{name: "the server gives up", grpc: refuseWith(rpc.Aborted, "Operation timed out"), fates: afterLostRequest},
	{name: "the reply is lost", tcp: atReply(eventstoretest.Drop), grpc: dropReplies, fates: afterLostReply},
	{
		name: "cut before the reply", tcp: atReply(eventstoretest.Cut), fates: afterLostReply,
		grpc: func(p *grpcproxy.Proxy, c *grpcproxy.Call) {
			c.DropReplies()
			time.AfterFunc(time.Second, p.Crash)
		},
	},
	{
		name: "a reply of another kind", tcp: atReply(eventstoretest.Replace(messages.ClientIdentified, nil)),
		fates: [...]fate{failsPlainly, failsInDoubt, failsInDoubt, foundApplied, failsInDoubt},
	},
	{
		name: "the caller gives up", tcp: atReply(eventstoretest.Drop), grpc: dropReplies, fates: afterGivingUp,
		then: func(_ *eventstore.Client, cancel context.CancelFunc) { cancel() },
	},
	{
		name: "the client is closed", tcp: atReply(eventstoretest.Drop), grpc: dropReplies, fates: afterGivingUp,
		then: func(c *eventstore.Client, _ context.CancelFunc) { _ = c.Close() },
	},
}

// Whether a call is sent again, and what MaybeApplied reports, depends only on its kind and on how its attempt has
// ended. No call takes effect twice, and none that fails plainly takes effect at all.
func TestCalls(t *testing.T) {
	for _, e := range attemptEndings {
		for _, c := range calls {
			if e.tcp != nil && c.command != tcpext.AppendStreams {
				serverCell(t, e.name, c.name+" over TCP", func(t *testing.T, srv *eventstoretest.Server) {
					c.check(t, srv, e, e.overTCP)
				}, eventstoretest.ForceEmbedded())
			}
			if e.grpc != nil && c.methods != nil {
				serverCell(t, e.name, c.name+" over gRPC", func(t *testing.T, srv *eventstoretest.Server) {
					c.check(t, srv, e, e.overGRPC)
				}, eventstoretest.Dev())
			}
		}
	}
}

// saboteur returns a client whose first attempt at a call goes wrong, and sets isCaused when it does.
type saboteur func(t *testing.T, srv *eventstoretest.Server, c call, isCaused *atomic.Bool, hook eventstore.Option) *eventstore.Client

func (c call) check(t *testing.T, srv *eventstoretest.Server, e attemptEnding, connect saboteur) {
	observer := srv.Client(t, quiet)
	add(t, observer, "orders", 1)

	var isCaused atomic.Bool
	sent := &sendCounter{command: c.command}
	client := connect(t, srv, c, &isCaused, eventstore.WithHooks(sent))
	ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), sent, true), 5*time.Minute)
	defer cancel()
	if e.then != nil {
		time.AfterFunc(time.Second/2, func() { e.then(client, cancel) })
	}

	err := c.do(ctx, client)

	require.True(t, isCaused.Load(), "the attempt has gone wrong")
	got := c.fateOf(err, sent.attempts.Load())
	require.Equal(t, e.fates[c.kind], got, err)
	if c.kind != query {
		allowed := map[fate][]int{sentAgain: {1}, foundApplied: {1}, failsPlainly: {0}, failsInDoubt: {0, 1}}
		require.Contains(t, allowed[got], c.applied(t, observer), "how often it was applied")
	}
}

func (c call) fateOf(err error, attempts int64) fate {
	switch {
	case eventstore.MaybeApplied(err):
		return failsInDoubt
	case err != nil:
		return failsPlainly
	case attempts > 1 || c.kind == query: // a query has no other way to its reply
		return sentAgain
	}
	return foundApplied
}

func (e attemptEnding) overTCP(
	t *testing.T, srv *eventstoretest.Server, c call, isCaused *atomic.Bool, hook eventstore.Option,
) *eventstore.Client {
	var first atomic.Pointer[messages.ID]
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == c.command {
			first.CompareAndSwap(nil, &f.ID)
		}

		id := first.Load()
		isHit := id != nil && f.ID == *id && f.FromServer == e.tcp.hitsReply
		if isHit && !isCaused.Swap(true) {
			return e.tcp.fault
		}
		return eventstoretest.Pass
	})
	return srv.Client(t, quiet, hook)
}

func (e attemptEnding) overGRPC(
	t *testing.T, srv *eventstoretest.Server, c call, isCaused *atomic.Bool, hook eventstore.Option,
) *eventstore.Client {
	addr := path.Base(srv.HTTPURL())
	proxy := grpcproxy.Start(t, srv.Dial, addr, grpcproxy.Limits{})
	client, err := eventstore.Connect(t.Context(), "kurrentdb://"+addr+"?tls=false", eventstore.WithDialer(proxy.Dial), quiet, hook)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })

	proxy.OnCall(func(passing *grpcproxy.Call) {
		if slices.Contains(c.methods, passing.Method) && !isCaused.Swap(true) {
			e.grpc(proxy, passing)
		}
	})
	return client
}

func refuseWith(code rpc.Code, message string) func(*grpcproxy.Proxy, *grpcproxy.Call) {
	return func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.Refuse(int(code), message) }
}

func dropReplies(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.DropReplies() }

// sendCounter counts how often a command is sent for a context that has the counter as a key.
type sendCounter struct {
	command  messages.Command
	attempts atomic.Int64
}

func (*sendCounter) TraceCallStart(ctx context.Context, _ eventstore.CallStartInfo) context.Context {
	return ctx
}

func (s *sendCounter) TraceCallEnd(ctx context.Context, info eventstore.CallEndInfo) {
	if info.Command == s.command && ctx.Value(s) != nil {
		s.attempts.Add(int64(info.Attempts))
	}
}

func readLast(ctx context.Context, c *eventstore.Client) error {
	_, err := c.LastEvent(ctx, "orders")
	return err
}

func subscribe(ctx context.Context, c *eventstore.Client) error {
	s, err := subscription.Open(ctx, c, subscription.Config{Stream: "orders", From: eventstore.End})
	if err != nil {
		return err
	}
	return s.Close()
}

func appendWith(expected eventstore.ExpectedVersion) func(context.Context, *eventstore.Client) error {
	return func(ctx context.Context, c *eventstore.Client) error {
		_, err := c.Append(ctx, "orders", expected, oneEvent)
		return err
	}
}

func appendToStreams(ctx context.Context, c *eventstore.Client) error {
	_, err := c.AppendStreams(ctx, []eventstore.StreamAppend{{Stream: "orders", Expected: eventstore.Any, Events: oneEvent}})
	return err
}

func deleteWith(expected eventstore.ExpectedVersion) func(context.Context, *eventstore.Client) error {
	return func(ctx context.Context, c *eventstore.Client) error {
		_, err := c.Delete(ctx, "orders", expected)
		return err
	}
}

func hardDelete(ctx context.Context, c *eventstore.Client) error {
	_, err := c.HardDelete(ctx, "orders", eventstore.Any)
	return err
}

func commit(ctx context.Context, c *eventstore.Client) error {
	tx := must(c.StartTransaction(ctx, "orders", eventstore.Any))
	must(0, tx.Write(ctx, oneEvent))
	_, err := tx.Commit(ctx)
	return err
}

func createGroup(ctx context.Context, c *eventstore.Client) error {
	return persistent.Create(ctx, c, "orders", "group", persistent.DefaultSettings())
}

func newEvents(t *testing.T, c *eventstore.Client) int {
	return int(must(c.LastEvent(t.Context(), "orders")).Event.Number)
}

func deletions(t *testing.T, c *eventstore.Client) int {
	m, err := c.Metadata(t.Context(), "orders")
	if errors.Is(err, eventstore.ErrStreamDeleted) {
		return 1
	}
	return int(must(m, err).Version) + 1 // each soft delete writes metadata
}

func groups(t *testing.T, c *eventstore.Client) int {
	err := persistent.Delete(t.Context(), c, "orders", "group")
	if errors.Is(err, persistent.ErrGroupNotFound) {
		return 0
	}
	return must(1, err)
}
