package conformance_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/realcluster"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// newStream returns the name of a stream that does not exist.
func newStream(name string) string { return "conformance-" + name + "-" + uuid.NewString() }

// testContext returns a context that ends with the test or after testTimeout.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// parallelIfEmbedded is for a test that mostly waits, but needs a real server or cluster for itself.
func parallelIfEmbedded(t *testing.T) {
	t.Helper()
	if testenv.TCP.Get() == "" && realcluster.Nodes.Get() == "" {
		t.Parallel()
	}
}

// numbered returns n events whose data are their event numbers, starting with first.
func numbered(first, n int) []eventstore.EventData {
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.EventData{Type: "numbered", Data: fmt.Append(nil, first+i)}
	}
	return events
}

// isNumbered checks that e is the event n of a stream whose events come from numbered.
func isNumbered(t *testing.T, n int, e eventstore.ResolvedEvent) {
	t.Helper()
	require.NotNil(t, e.Event)
	require.Nil(t, e.Link)
	require.EqualValues(t, n, e.Event.Number)
	require.Equal(t, fmt.Sprint(n), string(e.Event.Data))
}

// A state is the state of a stream that had three events.
type state string

const (
	missing      state = "missing"
	existing     state = "existing"
	softDeleted  state = "soft-deleted"
	hardDeleted  state = "hard-deleted"
	metadataOnly state = "metadata only" // without events
)

// in creates a stream in this state.
func (p *peer) in(s state) string {
	p.t.Helper()
	name := newStream("state")
	if s == missing {
		return name
	}
	if s == metadataOnly {
		m := p.metadata(name, `{"k":1}`)
		require.Equal(p.t, messages.Success, m.GetResult(), "%s", m.GetMessage())
		return name
	}
	one, two, three := uuid.NewString(), uuid.NewString(), uuid.NewString()
	require.Equal(p.t, messages.Success, p.append(name, -1, one, two, three).GetResult())
	switch s {
	case softDeleted:
		require.Equal(p.t, messages.Success, p.delete(name, 2, false).GetResult())
	case hardDeleted:
		require.Equal(p.t, messages.Success, p.delete(name, 2, true).GetResult())
	default:
	}
	return name
}

// metadata writes the metadata of a stream.
func (p *peer) metadata(stream, json string) *pb.WriteEventsCompleted {
	p.t.Helper()
	return p.appendEvents("$$"+stream, -2, messages.NewEvent{ID: uuid.New(), Type: "$metadata", ContentType: 1, Data: []byte(json)})
}

// requireWritten checks the reply to a successful write.
func requireWritten(tb testing.TB, m *pb.WriteEventsCompleted, first, last int64) {
	tb.Helper()
	require.Equal(tb, messages.Success, m.GetResult(), "%s", m.GetMessage())
	require.Nil(tb, m.Message)
	require.Equal(tb, []int64{first, last}, []int64{m.GetFirstEventNumber(), m.GetLastEventNumber()})
	require.Positive(tb, m.GetCommitPosition())
	require.Equal(tb, m.GetCommitPosition(), m.GetPreparePosition())
	if m.CurrentVersion != nil { // servers from 4.0 on
		require.Zero(tb, m.GetCurrentVersion())
	}
}

// requireRecognized checks the reply to a write whose events are already stored.
func requireRecognized(tb testing.TB, m *pb.WriteEventsCompleted, first, last int64) {
	tb.Helper()
	require.Equal(tb, messages.Success, m.GetResult(), "%s", m.GetMessage())
	require.Equal(tb, []int64{first, last}, []int64{m.GetFirstEventNumber(), m.GetLastEventNumber()})
	requireOldPosition(tb, m.GetPreparePosition(), m.GetCommitPosition())
	if m.CurrentVersion != nil {
		require.Zero(tb, m.GetCurrentVersion())
	}
}

// requireHidden is requireRecognized for events that cannot be read any more, whose positions no server sends.
func requireHidden(tb testing.TB, m *pb.WriteEventsCompleted, first, last int64) {
	tb.Helper()
	require.Equal(tb, messages.Success, m.GetResult(), "%s", m.GetMessage())
	require.Equal(tb, []int64{first, last, -1, -1}, []int64{
		m.GetFirstEventNumber(), m.GetLastEventNumber(), m.GetPreparePosition(), m.GetCommitPosition(),
	})
}

// ordered returns the credentials of a user whose writes keep their order when they are sent together. From 20.6 on,
// these are administrators.
func (p *peer) ordered() []string {
	p.t.Helper()
	if since(p.t, "20.10") {
		return p.admin()
	}
	return nil
}

// requireOldPosition checks the positions in the reply to a write whose events are already stored. From 20.6 on, they
// are those of the last event. Older servers do not send them.
func requireOldPosition(tb testing.TB, prepare, commit int64) {
	tb.Helper()
	if since(tb, "20.10") {
		require.Positive(tb, commit)
		require.LessOrEqual(tb, prepare, commit)
	} else {
		require.Equal(tb, []int64{-1, -1}, []int64{prepare, commit})
	}
}

// requireWrongVersion checks the reply to a write with a wrong expected version.
func requireWrongVersion(tb testing.TB, m *pb.WriteEventsCompleted, current int64) {
	tb.Helper()
	require.Equal(tb, messages.WrongExpectedVersion, m.GetResult())
	requireFailed(tb, m, "Wrong expected version.", current)
}

// requireFailed checks the reply to a refused write.
func requireFailed(tb testing.TB, m *pb.WriteEventsCompleted, text string, current int64) {
	tb.Helper()
	require.Equal(tb, text, m.GetMessage())
	require.Equal(tb, []int64{messages.FailedNumber, messages.FailedNumber, messages.FailedNumber, 0},
		[]int64{m.GetFirstEventNumber(), m.GetLastEventNumber(), m.GetPreparePosition(), m.GetCommitPosition()})
	if m.CurrentVersion != nil { // servers from 4.0 on
		require.Equal(tb, current, m.GetCurrentVersion())
	}
}

// waitUntilUndeleted waits until a soft-deleted stream can be read after a write. A real server first commits the
// write, and then the metadata that undelete the stream.
func (p *peer) waitUntilUndeleted(stream string) {
	p.t.Helper()
	require.Eventually(p.t, func() bool { return p.forward(stream, 0, 1).result == messages.ReadStreamSuccess }, testTimeout, time.Millisecond)
}
