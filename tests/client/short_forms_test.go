package client_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// Results can be arguments of the next call without a conversion.
func TestResultsAreArgumentsOfTheNextCall(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	first, err := c.AppendOne(ctx, "s", eventstore.NoStream, eventstore.EventData{Type: "numbered", Data: []byte("0")})
	require.NoError(t, err)
	second, err := c.Append(ctx, "s", first.Last, []eventstore.EventData{{Type: "numbered", Data: []byte("1")}})
	require.NoError(t, err)
	require.Equal(t, []int64{1}, numbers(t, c, "s", first.Next()))
	require.Empty(t, numbers(t, c, "s", second.Next()))

	last, err := c.LastEvent(ctx, "s")
	require.NoError(t, err)
	third, err := c.AppendOne(ctx, "s", last.Version(), eventstore.EventData{Type: "numbered", Data: []byte("2")})
	require.NoError(t, err)
	require.EqualValues(t, 2, third.Last)
	_, err = c.AppendOne(ctx, "s", last.Event.Version(), eventstore.EventData{Type: "numbered"})
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)

	require.Equal(t, eventstore.Start, eventstore.NoStream.Next())
	require.Equal(t, eventstore.End, eventstore.Any.Next())
}

func TestReadPageLeadsToTheNextPage(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(5))
	require.NoError(t, err)

	read := func(stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) (got []string) {
		for {
			page, err := c.ReadPage(ctx, stream, from, 2, opts...)
			require.NoError(t, err)
			require.Equal(t, stream, page.Stream)
			for _, e := range page.Events {
				if e.Event.Stream == "s" {
					got = append(got, string(e.Event.Data))
				}
			}
			if page.End {
				return got
			}
			from = page.Next
		}
	}
	forward, backward := []string{"0", "1", "2", "3", "4"}, []string{"4", "3", "2", "1", "0"}
	require.Equal(t, forward, read("s", eventstore.Start))
	require.Equal(t, backward, read("s", eventstore.End, eventstore.Backward()))
	require.Equal(t, forward, read(eventstore.AllStreams, eventstore.Start))
	require.Equal(t, backward, read(eventstore.AllStreams, eventstore.End, eventstore.Backward()))

	page, err := c.ReadPage(ctx, "s", eventstore.Start, 2)
	require.NoError(t, err)
	require.EqualValues(t, 4, page.Last)
	_, err = c.AppendOne(ctx, "s", page.Version(), eventstore.EventData{Type: "numbered"})
	require.NoError(t, err)
}

func TestReadStreamReadsAllStreams(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(3))
	require.NoError(t, err)
	var positions []eventstore.Position
	for e, err := range c.ReadStream(ctx, eventstore.AllStreams, eventstore.Start, eventstore.StreamPrefix("s")) {
		require.NoError(t, err)
		require.Equal(t, "s", e.Event.Stream)
		positions = append(positions, e.Position)
	}
	require.Len(t, positions, 3)

	last, err := c.LastEvent(ctx, eventstore.AllStreams)
	require.NoError(t, err)
	require.Equal(t, positions[2], last.Position)
	at, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AtPosition(positions[1]))
	require.NoError(t, err)
	require.EqualValues(t, 1, at.Event.Number)
	next, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AfterPosition(positions[1]))
	require.NoError(t, err)
	require.EqualValues(t, 2, next.Event.Number)
	_, err = c.ReadEvent(ctx, eventstore.AllStreams, eventstore.AfterPosition(positions[2]))
	require.ErrorIs(t, err, eventstore.ErrEventNotFound)
	_, err = c.ReadEvent(ctx, eventstore.AllStreams, eventstore.At(1))
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

func TestCallOptionsAreOptionsOfReads(t *testing.T) {
	c := embedded(t)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	opts := []eventstore.CallOption{eventstore.As("admin", "wrong"), eventstore.RequireLeader(false)}
	for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.Options(opts...)) {
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	}
	opts[0] = eventstore.As("admin", "changeit")
	require.Len(t, numbers(t, c, "s", eventstore.Start, eventstore.Options(opts...)), 1)
}

func TestEventsWithMetadata(t *testing.T) {
	c := embedded(t)
	type metadata struct {
		Correlation string `json:"$correlationId"`
	}
	_, err := c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.JSONEvent("opened", 1).WithMetadata(metadata{"c-1"}))
	require.NoError(t, err)
	e, err := c.LastEvent(t.Context(), "s")
	require.NoError(t, err)
	require.JSONEq(t, `{"$correlationId": "c-1"}`, string(e.Event.Metadata))
	_, err = c.AppendOne(t.Context(), "s", eventstore.Any, eventstore.JSONEvent("opened", 1).WithMetadata(func() {}))
	require.ErrorContains(t, err, `encode the metadata of event "opened" as JSON`)
}

func TestATargetCanBeChangedBeforeConnecting(t *testing.T) {
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	defer func() { _ = srv.Close() }()
	ctx := t.Context()

	target, err := eventstore.ParseTarget("tcp://admin:wrong@node?readOnly=true&failFast=true")
	require.NoError(t, err)
	there, err := eventstore.ParseTarget(srv.URL())
	require.NoError(t, err)
	target.Addr, target.Password = there.Addr, "changeit"
	target.Settings["authenticate"] = "true"
	c, err := eventstore.ConnectTarget(ctx, target)
	require.NoError(t, err)
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrReadOnly)
	require.NoError(t, c.Close())

	c, err = eventstore.ConnectTarget(ctx, target, eventstore.WithoutReadOnly(), eventstore.WithoutFailFast())
	require.NoError(t, err)
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.NoError(t, err)
	require.NoError(t, c.Close())

	target.Password = "wrong"
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err = eventstore.ConnectTarget(ctx, target, eventstore.WithoutAuthenticate())
	require.NoError(t, err, "Connect does not check the credentials")
	require.NoError(t, c.Close())
}

func TestConnectTargetChecksTheTarget(t *testing.T) {
	for _, c := range []struct {
		target eventstore.Target
		says   string
	}{
		{eventstore.Target{}, `unknown scheme ""`},
		{eventstore.Target{Scheme: "http", Addr: "a:1"}, `unknown scheme "http"`},
		{eventstore.Target{Scheme: "tcp"}, "the host is missing"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:0"}, `port must be 1 to 65535, got "0"`},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1,b:1"}, "want host:port"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"timeout": "soon"}}, "key timeout=soon"},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"timeuot": "1s"}}, `did you mean "timeout"`},
		{eventstore.Target{Scheme: "tcp", Addr: "a:1", Settings: map[string]string{"gossip": "http"}}, "key gossip"},
		{eventstore.Target{Scheme: "tls", Addr: "a:1", Settings: map[string]string{"tls": "false"}}, "contradicts"},
	} {
		_, err := eventstore.ConnectTarget(t.Context(), c.target)
		require.ErrorIs(t, err, eventstore.ErrArgument, "%+v", c.target)
		require.ErrorContains(t, err, c.says)
	}
}
