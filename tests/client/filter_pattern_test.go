package client_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

var (
	// lookahead selects the types Order and OrderGeändert of patternTypes.
	lookahead    = eventstore.EventTypeRegexp(`^(?!.*(\d|Draft))Order`)
	patternTypes = []string{"Order", "OrderGeändert", "OrderDraft", "Order7\n", "Order٣"}

	// catastrophic selects the type a, and needs too much memory for endless. That limit also holds in virtual time.
	catastrophic = eventstore.EventTypeRegexp(`^(?=(?:(a)|b)+$)`)
	endless      = strings.Repeat("a", 30_000) + "!"
)

// patternClient starts a server that has events of some types. kind is "old" for one that cannot filter, "tcp" or "grpc".
func patternClient(t *testing.T, kind string, types ...string) *eventstore.Client {
	t.Helper()
	dialect, err := server.ParseDialect(map[string]string{"old": "4.1", "tcp": "21.10", "grpc": "26.1"}[kind])
	require.NoError(t, err)
	dialect.TLS = false
	srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect, NoAuth: true}))
	target := srv.URL()
	if kind == "grpc" {
		target = srv.GRPCURL()
	}
	c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	appendTypes(t, c, types...)
	return c
}

// onKinds runs a test for each kind of server, in parallel bubbles.
func onKinds(t *testing.T, kinds string, test func(t *testing.T, kind string)) {
	t.Helper()
	for kind := range strings.FieldsSeq(kinds) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, kind) })
		})
	}
}

func appendTypes(t *testing.T, c *eventstore.Client, types ...string) {
	t.Helper()
	for _, name := range types {
		_, err := c.AppendOne(t.Context(), "order-1", eventstore.Any, eventstore.EventData{Type: name})
		require.NoError(t, err)
	}
}

func readTypes(t *testing.T, c *eventstore.Client, f eventstore.Filter) (types []string, err error) {
	t.Helper()
	for e, err := range c.ReadAll(t.Context(), eventstore.Start, f) {
		if err != nil {
			return types, err
		}
		types = append(types, e.Event.Type)
	}
	return types, nil
}

// subscribedTypes returns the types of the first events of a subscription. Once it is open, it appends events of the new types.
func subscribedTypes(t *testing.T, c *eventstore.Client, cfg subscription.Config, n int, newTypes ...string) (types []string, err error) {
	t.Helper()
	s, err := subscription.Open(t.Context(), c, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { require.NoError(t, s.Close()) }()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for len(types) < n {
			var e eventstore.ResolvedEvent
			if e, err = s.Recv(t.Context()); err != nil {
				return
			}
			types = append(types, e.Event.Type)
		}
	}()
	synctest.Wait()
	appendTypes(t, c, newTypes...)
	<-done
	return types, err
}

func allWhere(f eventstore.Filter) subscription.Config {
	return subscription.Config{Stream: eventstore.AllStreams, From: eventstore.Start, Where: f}
}

func TestAPatternSelectsTheSameEventsWhoeverAppliesIt(t *testing.T) {
	onKinds(t, "old tcp grpc", func(t *testing.T, kind string) {
		c := patternClient(t, kind, patternTypes...)
		for pattern, want := range map[string][]string{
			`^Order\w+$`:           patternTypes[1:],
			`^Order\d$`:            {"Order7\n", "Order٣"},
			`^Order(Ge)?\b`:        {"Order"},
			`^Order[[:alpha:]]+$`:  {"OrderDraft"},
			`^Order[\w-[A-Z]]$`:    {"Order7\n", "Order٣"},
			`^\117rder\d\cJ`:       {"Order7\n"},
			`(?m:^Order7$)|Draft$`: {"OrderDraft", "Order7\n"},
			`^(?P<n>Order)\w*$`:    {"Order", "OrderDraft"}, // only Go accepts these
			`^\QOrder\E\pN`:        {"Order7\n", "Order٣"},
		} {
			f := eventstore.EventTypeRegexp(pattern)
			require.NoError(t, f.CheckMatch())
			got, err := readTypes(t, c, f)
			require.NoError(t, err, pattern)
			require.Equal(t, want, got, pattern)
			got, err = subscribedTypes(t, c, allWhere(f), len(want))
			require.NoError(t, err, pattern)
			require.Equal(t, want, got, pattern)
		}
	})
}

func TestALookaheadIsPassedToTheServer(t *testing.T) {
	onKinds(t, "tcp grpc", func(t *testing.T, kind string) {
		c := patternClient(t, kind, patternTypes...)
		_, err := readTypes(t, c, eventstore.EventTypeRegexp(`\Qa\E`)) // its rejection does not mean that the server cannot filter
		require.NoError(t, err)
		got, err := readTypes(t, c, lookahead)
		require.NoError(t, err)
		require.Equal(t, patternTypes[:2], got)
		got, err = subscribedTypes(t, c, allWhere(lookahead), 3, "Order1", "Orders")
		require.NoError(t, err)
		require.Equal(t, []string{"Order", "OrderGeändert", "Orders"}, got)
	})
}

func listenerWhere(t *testing.T, c *eventstore.Client, f eventstore.Filter) *listener.Listener {
	t.Helper()
	cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, From: eventstore.Start, Where: f, Store: listener.MemoryStore()}
	l, err := listener.New(c, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
	require.NoError(t, err)
	return l
}

func TestTheClientRefusesToApplyALookahead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), patternClient(t, "old", patternTypes...)
		errs := map[string]error{"CheckMatch": lookahead.CheckMatch()}
		_, errs["read"] = readTypes(t, c, lookahead)
		_, errs["subscription"] = subscribedTypes(t, c, allWhere(lookahead), 1)
		require.ErrorContains(t, errs["subscription"], "servers before 20.6 do not filter")
		_, errs["subscription to a stream"] = subscribedTypes(t, c, subscription.Config{Stream: "order-1", Where: lookahead}, 1)
		_, errs["worker"] = persistent.Join(ctx, c, persistent.Config{Stream: "order-1", Group: "g", Where: lookahead})
		l := listenerWhere(t, c, lookahead)
		errs["WaitFor"] = l.WaitFor(ctx, "order-1", 0)
		errs["listener"] = l.Run(ctx)
		for name, err := range errs {
			require.ErrorIs(t, err, eventstore.ErrArgument, name)
			require.ErrorContains(t, err, "only a server can apply the regular expression", name)
		}
	})
}

func TestAPatternThatTheServerCannotCompileIsNotRetried(t *testing.T) {
	onKinds(t, "tcp grpc", func(t *testing.T, kind string) {
		c, invalid := patternClient(t, kind, "a"), eventstore.EventTypeRegexp(`(?=a`)
		_, read := readTypes(t, c, invalid)
		_, subscribed := subscribedTypes(t, c, allWhere(invalid), 1)
		for _, err := range []error{read, subscribed, listenerWhere(t, c, invalid).Run(t.Context())} {
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, map[string]string{"tcp": "as a .NET regular expression", "grpc": "in the syntax of .NET"}[kind])
		}
	})
}

func requireGivenUp(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, fmt.Sprintf("takes too long on %.100q", endless))
}

// A match that exceeds the time limit ends its reader, and neither skips nor delivers the event.
func TestACatastrophicPatternEndsItsReader(t *testing.T) {
	onKinds(t, "tcp grpc", func(t *testing.T, kind string) {
		c := patternClient(t, kind, "a")
		l, ended := listenerWhere(t, c, catastrophic), make(chan error)
		go func() { ended <- l.Run(t.Context()) }()
		got, err := subscribedTypes(t, c, allWhere(catastrophic), 2, endless, "aa")
		requireGivenUp(t, err)
		require.Equal(t, []string{"a"}, got)
		requireGivenUp(t, <-ended)

		got, err = readTypes(t, c, catastrophic)
		requireGivenUp(t, err)
		require.NotContains(t, got, "aa")
		got, err = readTypes(t, c, eventstore.EventTypeRegexp(`^(a+)+$`)) // it needs no backtracking
		require.NoError(t, err)
		require.Equal(t, []string{"a", "aa"}, got)
	})
}

// firstOfGroup creates and joins a group on $all, appends events of the new types, and returns the type of the first message.
func firstOfGroup(t *testing.T, c *eventstore.Client, group string, where eventstore.Filter, newTypes ...string) (string, error) {
	t.Helper()
	settings := persistent.DefaultSettings()
	settings.From, settings.Where = eventstore.Start, where
	require.NoError(t, persistent.Create(t.Context(), c, eventstore.AllStreams, group, settings))
	s, err := persistent.Join(t.Context(), c, persistent.Config{Stream: eventstore.AllStreams, Group: group})
	if err != nil {
		return "", err
	}
	defer func() { _ = s.Close() }()
	appendTypes(t, c, newTypes...)
	m, err := s.Recv(t.Context())
	if err != nil {
		return "", err
	}
	return m.Event.Type, nil
}

func TestACatastrophicPatternStopsOnlyItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := patternClient(t, "grpc")
		_, err := firstOfGroup(t, c, "live", catastrophic, endless, "a")
		requireGivenUp(t, err)
		_, err = firstOfGroup(t, c, "catching-up", catastrophic)
		requireGivenUp(t, err)
		got, err := firstOfGroup(t, c, "other", lookahead, "OrderDraft", "Order")
		require.NoError(t, err)
		require.Equal(t, "Order", got)
	})
}

// The time limit of regexp2 would leave the goroutine of its clock behind.
func TestAUsualPatternLeavesNoGoroutineBehind(t *testing.T) {
	before := goleak.IgnoreCurrent()
	t.Run("in real time", func(t *testing.T) {
		_, err := readTypes(t, patternClient(t, "tcp", patternTypes...), lookahead)
		require.NoError(t, err)
	})
	goleak.VerifyNone(t, before)
}
