package transfer_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/testkit/copytest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// side lets the files of this package add methods.
type side struct{ copytest.Side }

// newSide starts a server with projections.
func newSide(t *testing.T, version string) side {
	t.Helper()
	return side{copytest.Start(t, server.Config{Dialect: copytest.Dialect(t, version), Projections: true})}
}

// plainSide starts a server without projections.
func plainSide(t *testing.T, version string) side {
	t.Helper()
	return side{copytest.Start(t, server.Config{Dialect: copytest.Dialect(t, version)})}
}

func (s side) overGRPC() side { return side{s.OverGRPC()} }

// withTwo runs a test in virtual time, with an old server over TCP and a new one over gRPC.
func withTwo(t *testing.T, test func(t *testing.T, to, from side)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newSide(t, "23.10").overGRPC(), newSide(t, "4.1")) })
}

// job accepts that the newer server of withTwo does not protect events behind links. requireRejected does not.
func job(to, from side) transfer.Job {
	j := transfer.Job{From: transfer.FromServer(from.End()), To: transfer.ToServer(to.End()), Groups: true}
	j.AcceptAccess = true
	return j
}

func run(t *testing.T, j transfer.Job) streamcopy.Report {
	t.Helper()
	r, err := transfer.Run(t.Context(), j)
	require.NoError(t, err, "%v", r.Errors)
	return r
}

// log returns the events that programs have written, from a checkpoint on, as NUMBER@STREAM.
func (s side) log(stream string, from eventstore.Checkpoint) (names []string) {
	s.T.Helper()
	for r, err := range s.ReadStream(s.T.Context(), stream, from) {
		require.NoError(s.T, err)
		if r.Event != nil && r.Event.Type == "added" {
			names = append(names, fmt.Sprintf("%d@%s", r.Event.Number, r.Event.Stream))
		}
	}
	return names
}

// readsLastOf reports whether a frame requests the last events of a stream.
func readsLastOf(f *eventstoretest.Frame, stream string) bool {
	var read pb.ReadEvent // both requests have the stream's name in their first field
	isRead := f.Command == messages.ReadEvent || f.Command == messages.ReadStreamEventsBackward
	return isRead && proto.Unmarshal(f.Body, &read) == nil && read.GetEventStreamId() == stream
}

// ignoreReadsOf leaves each request for the last events of a stream unanswered.
func (s side) ignoreReadsOf(stream string) {
	s.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if readsLastOf(f, stream) {
			return eventstoretest.Drop
		}
		return eventstoretest.Pass
	})
}
