package conformance_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

// settingsWithRetries returns settings with which a message is delivered again after about two seconds.
func settingsWithRetries() persistent.Settings {
	s := persistent.DefaultSettings()
	s.MessageTimeout = time.Second
	return s
}

// settingsWithoutRetries returns settings with which no message times out during a test.
func settingsWithoutRetries() persistent.Settings { return persistent.DefaultSettings() }

// newGroup creates a group, and deletes it after the test.
func newGroup(t *testing.T, client *eventstore.Client, stream string, s persistent.Settings) string {
	t.Helper()
	group := "g-" + uuid.NewString()
	err := persistent.Create(testContext(t), client, stream, group, s)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		// The client may not have noticed yet that the test has cut its connection. It retries a Ping, but not a Delete.
		require.NoError(t, client.Ping(ctx))
		err := persistent.Delete(ctx, client, stream, group)
		if !errors.Is(err, persistent.ErrGroupNotFound) {
			require.NoError(t, err)
		}
	})
	return group
}

// joinGroup joins a group, and leaves it after the test.
func joinGroup(t *testing.T, client *eventstore.Client, cfg persistent.Config) *persistent.Subscription {
	t.Helper()
	g, err := persistent.Join(testContext(t), client, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, g.Close()) })
	return g
}

// receiveNumbers receives messages, and checks that they have these event numbers in this order.
func receiveNumbers(t *testing.T, g *persistent.Subscription, numbers ...int64) []*persistent.Message {
	t.Helper()
	var all []*persistent.Message
	for _, n := range numbers {
		m, err := g.Recv(testContext(t))
		require.NoError(t, err)
		require.Equal(t, n, m.Original().Number)
		all = append(all, m)
	}
	return all
}

// requireNoMessage checks that no message comes for a while.
func requireNoMessage(t *testing.T, g *persistent.Subscription) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	m, err := g.Recv(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded, "%+v", m)
}

// parked waits for the events in the parked stream of a group, with links resolved.
func parked(t *testing.T, client *eventstore.Client, stream, group string, n int) []eventstore.ResolvedEvent {
	t.Helper()
	var page eventstore.Page
	require.Eventually(t, func() bool {
		var err error
		page, err = client.ReadPage(testContext(t), "$persistentsubscription-"+stream+"::"+group+"-parked", eventstore.Start, 100)
		return err == nil && len(page.Events) >= n
	}, testTimeout, 5*time.Millisecond)
	require.Len(t, page.Events, n)
	return page.Events
}

// clientWithEvents returns a server, a client, and a stream with n events.
func clientWithEvents(t *testing.T, n int, opts ...eventstoretest.Option) (*eventstoretest.Server, *eventstore.Client, string) {
	t.Helper()
	srv := serve(t, opts...)
	client := srv.Client(t)
	stream := newStream("persistent")
	if n > 0 {
		_, err := client.Append(testContext(t), stream, eventstore.NoStream, numbered(0, n))
		require.NoError(t, err)
	}
	return srv, client, stream
}

func TestPersistentManagement(t *testing.T) {
	srv, client, stream := clientWithEvents(t, 0)
	ctx := testContext(t)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	require.ErrorIs(t, persistent.Create(ctx, client, stream, group, settingsWithoutRetries()), persistent.ErrGroupExists)
	require.NoError(t, persistent.Update(ctx, client, stream, group, settingsWithRetries()))
	require.ErrorIs(t, persistent.Update(ctx, client, stream, "other", settingsWithRetries()), persistent.ErrGroupNotFound)
	require.ErrorIs(t, persistent.Delete(ctx, client, stream, "other"), persistent.ErrGroupNotFound)
	require.ErrorIs(t, persistent.Delete(ctx, client, newStream("other"), group), persistent.ErrGroupNotFound)
	p := dialPeer(t, srv)
	t.Run("rights", func(t *testing.T) {
		somebody := eventstore.As(p.newUser(""), "password")
		for _, err := range []error{
			persistent.Create(ctx, client, stream, "other", settingsWithoutRetries(), somebody),
			persistent.Update(ctx, client, stream, group, settingsWithoutRetries(), somebody),
			persistent.Delete(ctx, client, stream, group, somebody),
		} {
			require.ErrorIs(t, err, eventstore.ErrAccessDenied)
			if since(t, "20.10") {
				require.ErrorContains(t, err, textDenied(t))
			} else {
				require.ErrorContains(t, err, "You do not have permissions to")
			}
		}
		require.ErrorIs(t, persistent.Delete(ctx, client, stream, group, eventstore.As("admin", "no")), eventstore.ErrNotAuthenticated)
	})
	t.Run("unknown strategy", func(t *testing.T) {
		s := settingsWithoutRetries()
		s.Strategy = persistent.StrategyPinnedByCorrelation
		err := persistent.Create(ctx, client, stream, "other", s)
		if err == nil { // 21.10 and later
			require.NoError(t, persistent.Delete(ctx, client, stream, "other"))
			return
		}
		require.ErrorContains(t, err, "Consumer strategy PinnedByCorrelation does not exist.")
	})
	require.NoError(t, persistent.Delete(ctx, client, stream, group))
	require.ErrorIs(t, persistent.Delete(ctx, client, stream, group), persistent.ErrGroupNotFound)
}

func TestPersistentJoinRefusals(t *testing.T) {
	srv, client, stream := clientWithEvents(t, 1)
	ctx := testContext(t)
	s := settingsWithoutRetries()
	s.MaxSubscribers = 1
	group := newGroup(t, client, stream, s)
	_, err := persistent.Join(ctx, client, persistent.Config{Stream: stream, Group: "other"})
	require.ErrorIs(t, err, persistent.ErrGroupNotFound)
	_, err = persistent.Join(ctx, client, persistent.Config{Stream: newStream("other"), Group: group})
	require.ErrorIs(t, err, persistent.ErrGroupNotFound)
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	_, err = persistent.Join(ctx, client, persistent.Config{Stream: stream, Group: group})
	require.ErrorIs(t, err, persistent.ErrTooManySubscribers)
	_, err = persistent.Join(ctx, srv.Client(t), persistent.Config{Stream: stream, Group: group})
	require.ErrorIs(t, err, persistent.ErrTooManySubscribers)
	require.NoError(t, g.Close())
	if strings.HasPrefix(srv.URL(), "kurrentdb:") { // Join waits only a moment for the server, which confirms nothing
		waitUntil(t, "the consumer has not left", func(ctx context.Context) bool {
			info, err := srv.Admin(t).Group(ctx, stream, group)
			return err == nil && info.Connections == 0
		})
	}
	g = joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	receiveNumbers(t, g, 0)

	p := dialPeer(t, srv)
	p.metadata(stream, `{"$acl":{"$r":"$admins"}}`)
	_, err = persistent.Join(ctx, client, persistent.Config{
		Stream: stream, Group: group, CallOptions: []eventstore.CallOption{eventstore.As(p.newUser(""), "password")},
	})
	require.ErrorIs(t, err, eventstore.ErrAccessDenied)
}

func TestPersistentFromEachPlace(t *testing.T) {
	t.Parallel() // the test mostly waits
	_, client, stream := clientWithEvents(t, 5)
	var members []*persistent.Subscription
	for _, tt := range []struct {
		from eventstore.Checkpoint
		want []int64
	}{
		{eventstore.Start, []int64{0, 1, 2, 3, 4}},
		{eventstore.At(3), []int64{3, 4}},
		{eventstore.After(3), []int64{4}},
		{eventstore.End, nil},
	} {
		s := settingsWithoutRetries()
		s.From = tt.from
		group := newGroup(t, client, stream, s)
		g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
		require.NoError(t, g.Ack(t.Context(), receiveNumbers(t, g, tt.want...)...))
		requireNoMessage(t, g)
		members = append(members, g)
	}
	_, err := client.Append(testContext(t), stream, eventstore.ExpectedVersion(4), numbered(5, 1))
	require.NoError(t, err)
	for _, g := range members {
		receiveNumbers(t, g, 5)
	}
}

// The server must not send more messages than the window. After each ack the next message must come.
func TestPersistentWindow(t *testing.T) {
	t.Parallel() // the test mostly waits
	_, client, stream := clientWithEvents(t, 50)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group, Window: 3})
	all := receiveNumbers(t, g, 0, 1, 2)
	requireNoMessage(t, g)
	for n := int64(3); n < 50; n++ {
		m := all[0]
		require.Equal(t, fmt.Sprint(m.Original().Number), string(m.Event.Data))
		require.Zero(t, m.Retries)
		require.NoError(t, g.Ack(t.Context(), m))
		all = append(all[1:], receiveNumbers(t, g, n)...)
	}
	require.ErrorIs(t, g.Ack(t.Context(), all[0], all[1], all[0]), persistent.ErrStale, "one message is acknowledged twice")
	require.NoError(t, g.Ack(t.Context(), all[2]))
	requireNoMessage(t, g)
}

// Messages that were acknowledged before Close must not come again. All others must.
func TestPersistentCloseSendsAcks(t *testing.T) {
	srv, client, stream := clientWithEvents(t, 10)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	other := srv.Client(t)
	g := joinGroup(t, other, persistent.Config{Stream: stream, Group: group, AckAfter: 10 * time.Second})
	all := receiveNumbers(t, g, 0, 1, 2, 3)
	require.NoError(t, g.Ack(t.Context(), all[0], all[1], all[3]))
	require.NoError(t, g.Close())
	require.NoError(t, other.Close())
	g = joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	again := receiveNumbers(t, g, 2, 4, 5, 6, 7, 8, 9)
	requireRetries(t, srv, 1, again[0]) // a lost consumer counts as a retry
	requireNoMessage(t, g)
}

func TestPersistentActions(t *testing.T) {
	srv, client, stream := clientWithEvents(t, 5)
	s := settingsWithoutRetries()
	s.MaxRetries = 2
	group := newGroup(t, client, stream, s)
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	all := receiveNumbers(t, g, 0, 1, 2, 3, 4)
	ctx := testContext(t)
	require.NoError(t, g.Nack(ctx, persistent.ActionPark, "broken", all[0]))
	require.NoError(t, g.Nack(ctx, persistent.ActionSkip, "", all[1]))
	require.NoError(t, g.Nack(ctx, persistent.ActionStop, "", all[2]))
	require.NoError(t, g.Ack(ctx, all[4]))
	m := all[3]
	for retries := range 2 {
		requireRetries(t, srv, retries, m)
		require.NoError(t, g.Nack(ctx, persistent.ActionRetry, "again", m))
		m = receiveNumbers(t, g, 3)[0]
	}
	requireRetries(t, srv, 2, m)
	require.NoError(t, g.Nack(ctx, persistent.ActionRetry, "again", m))
	requireNoMessage(t, g)
	entries := parked(t, client, stream, group, 2)
	require.Equal(t, all[0].Event.ID, entries[0].Event.ID)
	require.Contains(t, string(entries[0].Link.Metadata), `Client explicitly NAK'ed message.\nbroken`)
	require.Equal(t, m.Event.ID, entries[1].Event.ID)
	require.Contains(t, string(entries[1].Link.Metadata), "Reached retry count of 2")
}

func TestPersistentRetryAfter(t *testing.T) {
	t.Parallel() // the test mostly waits
	srv, client, stream := clientWithEvents(t, 2)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	all := receiveNumbers(t, g, 0, 1)
	start := time.Now()
	require.NoError(t, g.RetryAfter(testContext(t), 700*time.Millisecond, "later", all[0]))
	require.ErrorIs(t, g.Ack(testContext(t), all[0]), persistent.ErrStale)
	m := receiveNumbers(t, g, 0)[0]
	requireRetries(t, srv, 1, m)
	require.GreaterOrEqual(t, time.Since(start), 700*time.Millisecond)
	require.NoError(t, g.Ack(testContext(t), m, all[1]))
}

// A message without a response must come again after the timeout, and must be parked after the last retry.
func TestPersistentTimeout(t *testing.T) {
	t.Parallel() // the test mostly waits
	srv, client, stream := clientWithEvents(t, 1)
	s := settingsWithRetries()
	s.MaxRetries = 1
	group := newGroup(t, client, stream, s)
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group, MessageTimeout: s.MessageTimeout})
	requireRetries(t, srv, 0, receiveNumbers(t, g, 0)[0])
	requireRetries(t, srv, 1, receiveNumbers(t, g, 0)[0])
	require.Len(t, parked(t, client, stream, group, 1), 1)
}

// Acks must use the id of the link, also when its target does not exist.
func TestPersistentLinks(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel() // the test mostly waits
	_, client, stream := clientWithEvents(t, 3)
	links := newStream("persistent-links")
	var events []eventstore.EventData
	for _, to := range []string{"0@" + stream, "7@" + stream, "2@" + stream} {
		events = append(events, eventstore.EventData{Type: "$>", Data: []byte(to)})
	}
	_, err := client.Append(testContext(t), links, eventstore.NoStream, events)
	require.NoError(t, err)
	for raw, targets := range map[bool][]int64{false: {0, -1, 2}, true: {0, 1, 2}} {
		s := settingsWithRetries()
		s.RawLinks = raw
		group := newGroup(t, client, links, s)
		g := joinGroup(t, client, persistent.Config{Stream: links, Group: group, MessageTimeout: s.MessageTimeout})
		all := receiveNumbers(t, g, 0, 1, 2)
		for i, m := range all {
			if targets[i] < 0 {
				require.Nil(t, m.Event)
			} else {
				require.Equal(t, targets[i], m.Event.Number)
			}
			require.Equal(t, raw, m.Link == nil)
		}
		require.NoError(t, g.Ack(testContext(t), all...))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second) // longer than the timeout
		_, err = g.Recv(ctx)
		cancel()
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
}

// After an update the consumers must join the group again. After a delete their subscriptions must end.
func TestPersistentUpdateAndDelete(t *testing.T) {
	_, client, stream := clientWithEvents(t, 3)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	var notices []persistent.Kind
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group, OnNotice: func(n persistent.Notice) { notices = append(notices, n.Kind) }})
	old := receiveNumbers(t, g, 0, 1, 2)
	longer := settingsWithoutRetries()
	longer.MessageTimeout *= 2
	require.NoError(t, persistent.Update(testContext(t), client, stream, group, longer))
	all := receiveNumbers(t, g, 0, 1, 2)
	require.ErrorIs(t, g.Ack(testContext(t), old...), persistent.ErrStale)
	require.NoError(t, g.Ack(testContext(t), all...))
	require.Equal(t, []persistent.Kind{persistent.NoticeJoined, persistent.NoticeLost, persistent.NoticeRejoined}, notices)
	require.NoError(t, persistent.Delete(testContext(t), client, stream, group))
	_, err := g.Recv(testContext(t))
	require.ErrorIs(t, err, persistent.ErrGroupNotFound)
}

// The connection is cut several times, and every message must be handled. After the last cut there must be more
// messages than the window, so that the client has to join again. Otherwise the client could finish all messages
// before it notices the cut, and Close would return the error that the last acks may be lost.
func TestPersistentCuts(t *testing.T) {
	const events, window = 200, 20
	srv, client, stream := clientWithEvents(t, events)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	var mu sync.Mutex
	handled := map[int64]int{}
	count := 0
	g := joinGroup(t, srv.Client(t), persistent.Config{Stream: stream, Group: group, Window: window, AckAfter: time.Millisecond})
	require.NoError(t, g.Run(ctx, 4, func(_ context.Context, m *persistent.Message) error {
		mu.Lock()
		defer mu.Unlock()
		handled[m.Original().Number]++
		if count++; count%60 == 0 && len(handled) < events-window {
			srv.Cut()
		}
		if len(handled) == events {
			cancel()
		}
		return nil
	}))
	require.Len(t, handled, events)
	require.GreaterOrEqual(t, g.Stats().Rejoins, int64(2))
}

// Several consumers share the messages with each strategy. Without failures each event must be handled once.
func TestPersistentCompeting(t *testing.T) {
	for _, strategy := range []persistent.Strategy{persistent.StrategyRoundRobin, persistent.StrategyDispatchToSingle, persistent.StrategyPinned} {
		t.Run(string(strategy), func(t *testing.T) {
			const events, members = 300, 3
			srv, client, stream := clientWithEvents(t, 0)
			s := settingsWithoutRetries()
			s.Strategy = strategy
			group := newGroup(t, client, stream, s)
			ctx, cancel := context.WithCancel(testContext(t))
			defer cancel()
			var mu sync.Mutex
			var handled []int64
			by := make([]int, members)
			var wg sync.WaitGroup
			for i := range members {
				g := joinGroup(t, srv.Client(t), persistent.Config{Stream: stream, Group: group, Window: 16})
				wg.Go(func() {
					err := g.Run(ctx, 2, func(_ context.Context, m *persistent.Message) error {
						mu.Lock()
						defer mu.Unlock()
						handled = append(handled, m.Original().Number)
						if by[i]++; len(handled) == events {
							cancel()
						}
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
			}
			for i := 0; i < events; i += 100 {
				// Ctx may end before the reply arrives.
				_, err := client.Append(testContext(t), stream, eventstore.ExpectedVersion(i-1), numbered(i, 100))
				require.NoError(t, err)
			}
			wg.Wait()
			slices.Sort(handled)
			for i, n := range handled {
				require.EqualValues(t, i, n)
			}
			require.Len(t, handled, events)
			switch strategy {
			case persistent.StrategyRoundRobin:
				require.NotContains(t, by, 0)
			case persistent.StrategyPinned:
				require.Contains(t, by, events, "one consumer must get all events of a stream: %v", by)
			default:
			}
		})
	}
}

// A parked message that is replayed must be acknowledged with the id of its parked link. The HTTP server must report
// it.
func TestPersistentReplay(t *testing.T) {
	t.Parallel() // the test mostly waits
	if testenv.TCP.Get() != "" {
		replayParked(t)
		return
	}
	// In virtual time each ack arrives before the timeout of its message, however slow the machine is.
	synctest.Test(t, func(t *testing.T) { replayParked(t, eventstoretest.InMemory()) })
}

func replayParked(t *testing.T, opts ...eventstoretest.Option) {
	t.Helper()
	srv, client, stream := clientWithEvents(t, 2, opts...)
	if srv.HTTPURL() == "" {
		skipUntested(t, "parked messages are replayed over HTTP, and GOEVENTSTORE_TEST_HTTP does not name the server")
	}
	ctx := testContext(t)
	dial := eventstore.WithDialer(srv.Dial)
	a := adminOf(t, srv.HTTPURL(), "admin", "changeit", dial)
	s := settingsWithRetries()
	group := newGroup(t, client, stream, s)
	require.ErrorIs(t, a.ReplayParked(ctx, stream, "nope"), admin.ErrNotFound)
	require.ErrorIs(t, adminOf(t, srv.HTTPURL(), "", "", dial).ReplayParked(ctx, stream, group), eventstore.ErrAccessDenied)
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group, MessageTimeout: s.MessageTimeout})
	all := receiveNumbers(t, g, 0, 1)
	require.NoError(t, g.Ack(t.Context(), all[0]))
	require.NoError(t, g.Nack(t.Context(), persistent.ActionPark, "later", all[1]))
	entry := parked(t, client, stream, group, 1)[0]

	n, err := a.ParkedCount(ctx, stream, group)
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
	messages, err := a.Parked(ctx, stream, group, 10)
	require.NoError(t, err)
	require.Len(t, messages, 1)
	require.Equal(t, stream, messages[0].Stream)
	require.EqualValues(t, 1, messages[0].EventNumber)
	require.Contains(t, messages[0].Reason, "later")
	info, err := a.Group(ctx, stream, group)
	require.NoError(t, err)
	require.Equal(t, 1, info.Connections)
	require.EqualValues(t, 1, info.LastKnown)
	require.Equal(t, s.MessageTimeout, info.Settings.MessageTimeout)

	require.NoError(t, a.ReplayParked(ctx, stream, group))
	m, err := g.Recv(ctx)
	require.NoError(t, err)
	require.Equal(t, all[1].Event.ID, m.Event.ID)
	require.Equal(t, entry.Link.ID, m.Link.ID)
	require.NoError(t, g.Ack(t.Context(), m))
	quiet, cancel := context.WithTimeout(t.Context(), 3*time.Second) // longer than the timeout
	defer cancel()
	_, err = g.Recv(quiet)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// The group must deliver the tombstone like other events.
func TestPersistentHardDelete(t *testing.T) {
	_, client, stream := clientWithEvents(t, 1)
	group := newGroup(t, client, stream, settingsWithoutRetries())
	g := joinGroup(t, client, persistent.Config{Stream: stream, Group: group})
	all := receiveNumbers(t, g, 0)
	_, err := client.HardDelete(testContext(t), stream, eventstore.Any)
	require.NoError(t, err)
	m, err := g.Recv(testContext(t))
	require.NoError(t, err)
	require.Equal(t, "$streamDeleted", m.Event.Type)
	require.NoError(t, g.Ack(testContext(t), append(all, m)...))
}
