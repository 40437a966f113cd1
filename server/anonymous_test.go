package server_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/testhook"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// payroll is a server with the group "readers" on the streams "links" and "salary".
type payroll struct {
	*testing.T
	*server.Server
	network *memnet.Network
	admin   *eventstore.Client
}

func startPayroll(t *testing.T, cfg server.Config) *payroll {
	t.Helper()
	p := &payroll{T: t, network: memnet.New()}
	cfg.Listen = p.network.Listen
	cfg.Dialect.TLS = false
	cfg.EnableAtomPubOverHTTP = true

	var err error
	p.Server, err = server.Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })

	p.admin = p.connect(p.AdminURL())
	for _, stream := range []string{"links", "salary"} {
		require.NoError(t, persistent.Create(t.Context(), p.admin, stream, "readers", persistent.DefaultSettings()))
	}
	return p
}

func (p *payroll) connect(target string) *eventstore.Client {
	p.Helper()
	c, err := eventstore.Connect(p.Context(), target, eventstore.WithDialer(p.network.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(p, err)
	p.Cleanup(func() { require.NoError(p, c.Close()) })
	return c
}

func (p *payroll) setReaders(stream string, roles ...string) {
	p.Helper()
	_, err := p.admin.SetMetadata(p.Context(), stream, eventstore.NoStream, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: roles}})
	require.NoError(p, err)
}

// pay appends the first event of "salary", and a link to it.
func (p *payroll) pay() {
	p.Helper()
	_, err := p.admin.AppendOne(p.Context(), "salary", eventstore.NoStream, eventstore.JSONEvent("paid", 1))
	require.NoError(p, err)
	_, err = p.admin.AppendOne(p.Context(), "links", eventstore.NoStream, eventstore.EventData{Type: "$>", Data: []byte("0@salary")})
	require.NoError(p, err)
	synctest.Wait() // for the groups
}

// A receiver returns nil if it gets the event of "salary".
type receiver func(context.Context) error

func (p *payroll) read(target, stream string) receiver {
	c := p.connect(target)
	return func(ctx context.Context) error {
		e, err := c.LastEvent(ctx, stream)
		if err == nil {
			require.Equal(p, "salary", e.Event.Stream)
		}
		return err
	}
}

func (p *payroll) subscribe(target, stream string) receiver {
	sub, err := subscription.Open(p.Context(), p.connect(target), subscription.Config{Stream: stream, From: eventstore.End})
	require.NoError(p, err)
	p.Cleanup(func() { _ = sub.Close() })

	// A subscription catches up with reads, and goes live only while somebody waits for an event.
	waiting, cancel := context.WithTimeout(p.Context(), time.Second)
	defer cancel()
	_, err = sub.Recv(waiting)
	require.ErrorIs(p, err, context.DeadlineExceeded)

	return func(ctx context.Context) error {
		e, err := sub.Recv(ctx)
		if err == nil {
			require.Equal(p, "salary", e.Event.Stream)
		}
		return err
	}
}

func (p *payroll) join(target, stream string) receiver {
	sub, err := persistent.Join(p.Context(), p.connect(target), persistent.Config{Stream: stream, Group: "readers"})
	require.NoError(p, err)
	p.Cleanup(func() { _ = sub.Close() })
	return func(ctx context.Context) error {
		m, err := sub.Recv(ctx)
		if err == nil {
			require.Equal(p, "salary", m.Event.Stream)
		}
		return err
	}
}

func (p *payroll) get(path, media string) receiver {
	return func(ctx context.Context) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, p.HTTPURL()+path+"?embed=body", http.NoBody)
		require.NoError(p, err)
		r.Header.Set("Accept", "application/vnd.eventstore."+media+"+json")
		reply, err := (&http.Transport{DialContext: p.network.Dial, DisableKeepAlives: true}).RoundTrip(r)
		require.NoError(p, err)
		defer func() { require.NoError(p, reply.Body.Close()) }()

		if reply.StatusCode == http.StatusUnauthorized {
			return eventstore.ErrAccessDenied
		}
		body, err := io.ReadAll(reply.Body)
		require.Contains(p, string(body), `"paid"`)
		return err
	}
}

func (p *payroll) grpcURL() string {
	return strings.Replace(p.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
}

// Each row is a way in which a real server gives a protected event to an anonymous client.
func TestAnAnonymousClientGetsNoProtectedEvent(t *testing.T) {
	old, newer := server.Dialect41(), server.Dialect226()
	for name, way := range map[string]struct {
		dialect server.Dialect
		begin   func(*payroll) receiver
	}{
		"read of a link over TCP":          {newer, func(p *payroll) receiver { return p.read(p.URL(), "links") }},
		"read of a link over gRPC":         {newer, func(p *payroll) receiver { return p.read(p.grpcURL(), "links") }},
		"read of a link over HTTP":         {newer, func(p *payroll) receiver { return p.get("/streams/links/0", "atom") }},
		"page of links over HTTP":          {newer, func(p *payroll) receiver { return p.get("/streams/links", "atom") }},
		"subscription to links, 4.1":       {old, func(p *payroll) receiver { return p.subscribe(p.URL(), "links") }},
		"subscription to links over TCP":   {newer, func(p *payroll) receiver { return p.subscribe(p.URL(), "links") }},
		"subscription to links over gRPC":  {newer, func(p *payroll) receiver { return p.subscribe(p.grpcURL(), "links") }},
		"group on links over TCP":          {old, func(p *payroll) receiver { return p.join(p.URL(), "links") }},
		"group on links over gRPC":         {old, func(p *payroll) receiver { return p.join(p.grpcURL(), "links") }},
		"group on links over HTTP":         {old, func(p *payroll) receiver { return p.get("/subscriptions/links/readers/1", "competingatom") }},
		"subscription from before the ACL": {old, func(p *payroll) receiver { return p.subscribe(p.URL(), "salary") }},
		"TCP worker from before the ACL":   {old, func(p *payroll) receiver { return p.join(p.URL(), "salary") }},
		"gRPC worker from before the ACL":  {old, func(p *payroll) receiver { return p.join(p.grpcURL(), "salary") }},
	} {
		try := func(cfg server.Config, reader string, want error) {
			synctest.Test(t, func(t *testing.T) {
				cfg.Dialect = way.dialect
				p := startPayroll(t, cfg)
				receive := way.begin(p)
				p.setReaders("salary", reader)
				p.pay()

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				require.ErrorIs(t, receive(ctx), want, "%s, readable by %s", name, reader)
			})
		}

		var likeReal server.Config
		testhook.KeepLeaks(&likeReal)
		try(server.Config{}, "hr", eventstore.ErrAccessDenied)
		try(server.Config{}, "$all", nil)
		try(server.Config{NoAuth: true}, "hr", nil)
		try(likeReal, "hr", nil)
	}
}

func TestLinksStillLeadToWhatAClientIsGranted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPayroll(t, server.Config{Dialect: server.Dialect226()})
		anonymous := p.connect(p.URL())
		p.setReaders("salary", "hr")
		p.pay()

		_, err := anonymous.LastEvent(t.Context(), "links", eventstore.As("ops", "changeit"))
		require.NoError(t, err, "a user who has signed in needs only the right to read the link")

		for _, data := range []string{"0@$$salary", "7@salary"} {
			_, err = p.admin.AppendOne(t.Context(), "others", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte(data)})
			require.NoError(t, err)
			_, err = anonymous.LastEvent(t.Context(), "others")
			require.NoError(t, err, "a link to metadata or to a missing event must not stop the readers of a category")
		}

		p.setReaders(eventstore.AllStreams, "$all")
		require.NoError(t, p.read(p.URL(), "links")(t.Context()), "a client that may read $all may read every event")
	})
}
