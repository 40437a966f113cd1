// Package copytest has the servers between which the tests of streamcopy and transfer copy.
package copytest

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/server"
)

// Side is a server with a client.
type Side struct {
	*eventstore.Client

	T      *testing.T
	Server *eventstoretest.Server // nil if the test has started the server in another way
}

// Start starts a server in memory. Its client speaks TCP.
func Start(t *testing.T, config server.Config) Side {
	t.Helper()
	s := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(config))
	return Side{Client: s.Client(t), T: t, Server: s}
}

// OverGRPC returns the same server with a client that speaks gRPC.
func (s Side) OverGRPC() Side {
	c, err := eventstore.Connect(s.T.Context(), s.Server.GRPCURL(), eventstore.WithDialer(s.Server.Dial), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(s.T, err)
	s.T.Cleanup(func() { require.NoError(s.T, c.Close()) })
	s.Client = c
	return s
}

// Dialect returns the dialect of a version, without TLS.
func Dialect(t *testing.T, version string) server.Dialect {
	t.Helper()
	dialect, err := server.ParseDialect(version)
	require.NoError(t, err)
	dialect.TLS = false
	return dialect
}

// End returns the side as the source or the sink of a copy.
func (s Side) End() streamcopy.Server { return streamcopy.Server{Client: s.Client} }

// Add appends one event to each of the streams.
func (s Side) Add(streams ...string) {
	s.T.Helper()
	for _, name := range streams {
		s.Must(s.AppendOne(s.T.Context(), name, eventstore.Any, eventstore.JSONEvent("added", name)))
	}
}

// Put appends an event with this JSON.
func (s Side) Put(stream, eventType, data string) {
	s.T.Helper()
	s.Must(s.AppendOne(s.T.Context(), stream, eventstore.Any, eventstore.EventData{Type: eventType, JSON: true, Data: []byte(data)}))
}

// PutMetadata stores the text as the metadata of a stream.
func (s Side) PutMetadata(stream, metadata string) {
	s.T.Helper()
	s.Must(s.SetRawMetadata(s.T.Context(), stream, eventstore.Any, []byte(metadata)))
}

// AddUser creates a user without groups, and returns the option to act as that user.
func (s Side) AddUser(login string) eventstore.CallOption {
	s.T.Helper()
	require.NoError(s.T, s.Server.Admin(s.T).CreateUser(s.T.Context(), admin.NewUser{Login: login, FullName: login, Password: "secret"}))
	return eventstore.As(login, "secret")
}

// ScavengeNow returns when a scavenge has ended.
func (s Side) ScavengeNow() {
	s.T.Helper()
	_, err := s.Server.Client(s.T).Scavenge(s.T.Context())
	require.NoError(s.T, err)
}

// Must fails the test if a write has failed.
func (s Side) Must(_ eventstore.WriteResult, err error) {
	s.T.Helper()
	require.NoError(s.T, err)
}

// Shown describes what a reader gets of a stream. It does not use $all, as the copy does.
func (s Side) Shown(stream string) (lines []string) {
	s.T.Helper()
	page, err := s.ReadPage(s.T.Context(), stream, eventstore.End, 1000, eventstore.Backward(), eventstore.RawLinks())
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return []string{"hard-deleted"}
	case errors.Is(err, eventstore.ErrStreamNotFound):
		lines = append(lines, "not found")
	default:
		require.NoError(s.T, err)
	}
	for _, r := range page.Events {
		e := r.Event
		lines = append(lines, fmt.Sprintf("%d %v %s %v %q %q", e.Number, e.ID, e.Type, e.JSON, e.Data, e.Metadata))
	}
	m, err := s.Metadata(s.T.Context(), stream)
	require.NoError(s.T, err)
	return append(lines, fmt.Sprintf("last %d, %v %d %v %s", page.Last, m.ACL, m.MaxCount, m.MaxAge, m.Custom))
}

// Written returns the events of programs in the order of $all.
func (s Side) Written() (ids []string) {
	for r, err := range s.ReadAll(s.T.Context(), eventstore.Start, eventstore.EventTypePrefix("added"), eventstore.RawLinks()) {
		require.NoError(s.T, err)
		ids = append(ids, r.Event.ID.String())
	}
	return ids
}

// Position returns the checkpoint after the last event of $all.
func (s Side) Position() eventstore.Checkpoint {
	s.T.Helper()
	synctest.Wait() // for the projections
	e, err := s.LastEvent(s.T.Context(), eventstore.AllStreams)
	require.NoError(s.T, err)
	return e.Checkpoint()
}
