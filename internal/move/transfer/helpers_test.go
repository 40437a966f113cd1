package transfer_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/move/transfer"
	"github.com/goeventstore/eventstore/server"
)

// side is a server with a client.
type side struct {
	*eventstore.Client

	t      *testing.T
	server *eventstoretest.Server
}

// newSide starts a server in memory, with projections. Its client speaks TCP.
func newSide(t *testing.T, version string) side {
	t.Helper()
	dialect, err := server.ParseDialect(version)
	require.NoError(t, err)
	dialect.TLS = false
	s := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect, Projections: true}))
	return side{s.Client(t), t, s}
}

// overGRPC returns the same server with a client that speaks gRPC.
func (s side) overGRPC() side {
	c, err := eventstore.Connect(s.t.Context(), s.server.GRPCURL(), eventstore.WithDialer(s.server.Dial), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, c.Close()) })
	s.Client = c
	return s
}

// withTwo runs a test in virtual time, with an old server over TCP and a new one over gRPC.
func withTwo(t *testing.T, test func(t *testing.T, to, from side)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newSide(t, "23.10").overGRPC(), newSide(t, "4.1")) })
}

func (s side) end() streamcopy.Server { return streamcopy.Server{Client: s.Client} }

// job accepts that the newer server of withTwo does not protect events behind links. requireRefused does not.
func job(to, from side) transfer.Job {
	j := transfer.Job{From: transfer.FromServer(from.end()), To: transfer.ToServer(to.end()), Groups: true}
	j.AcceptAccess = true
	return j
}

func run(t *testing.T, j transfer.Job) streamcopy.Report {
	t.Helper()
	r, err := transfer.Run(t.Context(), j)
	require.NoError(t, err, "%v", r.Errors)
	return r
}

// add appends one event to each of the streams.
func (s side) add(streams ...string) {
	s.t.Helper()
	for _, name := range streams {
		s.must(s.AppendOne(s.t.Context(), name, eventstore.Any, eventstore.JSONEvent("added", name)))
	}
}

func (s side) setMetadata(stream, metadata string) {
	s.t.Helper()
	s.must(s.SetRawMetadata(s.t.Context(), stream, eventstore.Any, []byte(metadata)))
}

func (s side) must(_ eventstore.WriteResult, err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

// shown describes what a reader gets of a stream. It does not use $all, as the package does.
func (s side) shown(stream string) (lines []string) {
	s.t.Helper()
	page, err := s.ReadPage(s.t.Context(), stream, eventstore.End, 1000, eventstore.Backward(), eventstore.RawLinks())
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return []string{"hard-deleted"}
	case errors.Is(err, eventstore.ErrStreamNotFound):
		lines = append(lines, "not found")
	default:
		require.NoError(s.t, err)
	}
	for _, r := range page.Events {
		e := r.Event
		lines = append(lines, fmt.Sprintf("%d %v %s %v %q %q", e.Number, e.ID, e.Type, e.JSON, e.Data, e.Metadata))
	}
	m, err := s.Metadata(s.t.Context(), stream)
	require.NoError(s.t, err)
	return append(lines, fmt.Sprintf("last %d, %v %d %v %s", page.Last, m.ACL, m.MaxCount, m.MaxAge, m.Custom))
}

// log returns the events that programs have written, from a checkpoint on, as NUMBER@STREAM.
func (s side) log(stream string, from eventstore.Checkpoint) (names []string) {
	s.t.Helper()
	for r, err := range s.ReadStream(s.t.Context(), stream, from) {
		require.NoError(s.t, err)
		if r.Event != nil && r.Event.Type == "added" {
			names = append(names, fmt.Sprintf("%d@%s", r.Event.Number, r.Event.Stream))
		}
	}
	return names
}

// position returns the checkpoint after the last event of $all.
func (s side) position() eventstore.Checkpoint {
	s.t.Helper()
	synctest.Wait() // for the projections
	e, err := s.LastEvent(s.t.Context(), eventstore.AllStreams)
	require.NoError(s.t, err)
	return e.Checkpoint()
}
