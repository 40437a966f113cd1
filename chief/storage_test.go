package chief_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// The type of an event in EventStore cannot be empty.
func TestAnEventWithoutAType(t *testing.T) {
	es := run(t).Client(t)
	start(t, es, chief.Config{Writer: writer{events: []*anypb.Any{{Value: []byte("x")}}, state: one}}).ok("7", "")
	e, err := es.LastEvent(t.Context(), "bank-7")
	require.NoError(t, err)
	require.Equal(t, "event", e.Event.Type)
}

func TestEventsThatTheServiceCannotRead(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{})
	newer, err := proto.Marshal(&chiefpb.StoredEvent{Event: one, ResultingState: one, Format: 2})
	require.NoError(t, err)
	for id, test := range map[string]struct {
		event eventstore.EventData
		text  string
	}{
		"newer": {eventstore.EventData{Type: "t", Data: newer}, "decode t 0@bank-newer: the event has format version 2"},
		"empty": {eventstore.EventData{Type: "t"}, "format version 0"},
		"json":  {eventstore.EventData{Type: "t", Data: []byte("{}")}, "decode t 0@bank-json"},
		"link":  {eventstore.EventData{Type: "$>", Data: []byte("0@bank-empty")}, "decode $> 0@bank-link"},
	} {
		_, err := es.AppendOne(t.Context(), "bank-"+id, eventstore.NoStream, test.event)
		require.NoError(t, err)
		_, err = n.state(id)
		requireStatus(t, err, codes.Internal, test.text)
		_, err = n.process(t.Context(), id, "1")
		requireStatus(t, err, codes.Internal, test.text)
	}
}

// A tool has copied an event to another stream, where it has another number.
func TestACopiedEvent(t *testing.T) {
	es := run(t).Client(t)
	e := eventstore.EventData{Type: "t", Data: []byte(stored)}
	_, err := es.Append(t.Context(), "bank-8", eventstore.NoStream, []eventstore.EventData{e, e})
	require.NoError(t, err)
	n := start(t, es, chief.Config{})
	state, err := n.state("8")
	require.NoError(t, err)
	require.Equal(t, "8", state.GetMeta().GetEntityId())
	require.Equal(t, uint32(2), state.GetMeta().GetRevisionNumber())
	require.Equal(t, uint32(3), n.ok("8", "1").GetMeta().GetRevisionNumber())
}

// After an entity was deleted, its id can be used again. The revisions continue, because event numbers do.
func TestDeletedEntities(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{})
	for name, remove := range map[string]func(stream string) error{
		"deleted": func(stream string) error {
			_, err := es.Delete(t.Context(), stream, eventstore.Any)
			return err
		},
		"truncated": func(stream string) error { return es.TruncateBefore(t.Context(), stream, 2) },
	} {
		n.ok(name, "5 5")
		require.NoError(t, remove("bank-"+name))
		_, err := n.state(name)
		requireStatus(t, err, codes.NotFound, "")
		require.Zero(t, n.ok(name, "").GetMeta().GetRevisionNumber())
		r := n.ok(name, "1 1")
		require.Equal(t, int64(2), balanceOf(r.GetState()))
		require.Equal(t, uint32(4), r.GetMeta().GetRevisionNumber())
		require.Len(t, storedEvents(t, es, "bank-"+name), 2)
	}
	n.ok("gone", "5")
	_, err := es.HardDelete(t.Context(), "bank-gone", eventstore.Any)
	require.NoError(t, err)
	_, err = n.process(t.Context(), "gone", "5")
	requireStatus(t, err, codes.NotFound, "deleted")
	_, err = n.state("gone")
	requireStatus(t, err, codes.NotFound, "deleted")
}

// The metadata of the stream limit the age of its events. Then an entity ends some time after its last event.
func TestExpiredEntities(t *testing.T) {
	var hours atomic.Int64
	es := run(t, eventstoretest.Clock(func() time.Time {
		return time.Now().Add(time.Duration(hours.Load()) * time.Hour)
	})).Client(t)
	_, err := es.SetMetadata(t.Context(), "bank-7", eventstore.NoStream, eventstore.StreamMetadata{MaxAge: 90 * time.Minute})
	require.NoError(t, err)
	n := start(t, es, chief.Config{})
	n.ok("7", "1 1 1")
	hours.Store(1)
	require.Equal(t, int64(4), balanceOf(n.ok("7", "1").GetState()))
	hours.Store(2)
	require.Equal(t, int64(4), balanceOf(n.ok("7", "").GetState()), "the last event is an hour old")
	hours.Store(3)
	_, err = n.state("7")
	requireStatus(t, err, codes.NotFound, "")
	r := n.ok("7", "1")
	require.Equal(t, int64(1), balanceOf(r.GetState()))
	require.Equal(t, uint32(5), r.GetMeta().GetRevisionNumber())
}

// Each event has the state after it, so the earlier ones can be deleted by the server.
func TestAStreamThatKeepsOneEvent(t *testing.T) {
	es := run(t).Client(t)
	_, err := es.SetMetadata(t.Context(), "bank-7", eventstore.NoStream, eventstore.StreamMetadata{MaxCount: 1})
	require.NoError(t, err)
	n := start(t, es, chief.Config{})
	for i := range uint32(5) {
		require.Equal(t, 2*i+2, n.ok("7", "1 1").GetMeta().GetRevisionNumber())
	}
	state, err := n.state("7")
	require.NoError(t, err)
	require.Equal(t, int64(10), balanceOf(state.GetState()))
	require.Len(t, storedEvents(t, es, "bank-7"), 1)
}

func TestKeepEvents(t *testing.T) {
	srv := run(t)
	es := srv.Client(t)
	n := start(t, es, chief.Config{KeepEvents: 3})
	for _, remove := range []bool{false, true} {
		if remove {
			_, err := es.Delete(t.Context(), "bank-7", eventstore.Any)
			require.NoError(t, err)
			_, err = n.state("7")
			requireStatus(t, err, codes.NotFound, "")
		}
		require.Equal(t, int64(4), balanceOf(n.ok("7", "1 1 1 1").GetState()))
		require.Equal(t, int64(5), balanceOf(n.ok("7", "1").GetState()))
		require.Len(t, storedEvents(t, es, "bank-7"), 3)
	}
	_, err := es.SetMetadata(t.Context(), "bank-8", eventstore.NoStream, eventstore.StreamMetadata{MaxCount: 2})
	require.NoError(t, err)
	n.ok("8", "1 1 1 1")
	require.Len(t, storedEvents(t, es, "bank-8"), 2, "somebody else has set a limit")

	defer srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.WriteEventsCompleted {
			return eventstoretest.Cut
		}
		return eventstoretest.Pass
	})()
	_, err = start(t, srv.Client(t, eventstore.WithMaxAttempts(1)), chief.Config{KeepEvents: 3}).process(t.Context(), "9", "1")
	requireStatus(t, err, codes.Unavailable, "set the entity's event limit")
	requireReason(t, err, chief.ReasonNotStored)
	require.Empty(t, storedEvents(t, es, "bank-9"))
}

// The service reads one event, also from a long stream, once it has searched the stream for idempotency keys.
func TestLoadingReadsOneEvent(t *testing.T) {
	srv := run(t)
	n := start(t, srv.Client(t), chief.Config{})
	n.ok("7", "1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1")
	n.withKey("first", "1")
	var commands []messages.Command
	var largest int
	defer srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command != messages.HeartbeatRequest && f.Command != messages.HeartbeatResponse {
			commands, largest = append(commands, f.Command), max(largest, len(f.Body))
		}
		return eventstoretest.Pass
	})()
	_, err := n.state("7")
	require.NoError(t, err)
	require.Len(t, commands, 2)
	require.Less(t, largest, 500)
	_, err = n.process(with(t, chief.IdempotencyKeyHeader, "a"), "7", "1")
	require.NoError(t, err)
	require.Len(t, commands, 6, "a command also writes once")
	require.Less(t, largest, 500)
}

// The server stores the events, but its reply is lost. The client of the service must learn that.
func TestACommandWithAnUnknownResult(t *testing.T) {
	for name, test := range map[string]struct {
		options []eventstore.Option
		timeout time.Duration
		code    codes.Code
	}{
		"after the last attempt": {[]eventstore.Option{eventstore.WithMaxAttempts(1)}, 0, codes.Unknown},
		"after the timeout":      {nil, 200 * time.Millisecond, codes.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := run(t, eventstoretest.InMemory())
				n := start(t, srv.Client(t, test.options...), chief.Config{Timeout: test.timeout})
				n.ok("7", "1")
				remove := srv.Intercept(loseOutcome)
				_, err := n.process(t.Context(), "7", "5")
				requireStatus(t, err, test.code, "the command's events may have been stored")
				requireReason(t, err, chief.ReasonMaybeStored)
				remove()
				require.Eventually(t, func() bool {
					state, err := n.state("7")
					return err == nil && balanceOf(state.GetState()) == 6
				}, 10*time.Second, 10*time.Millisecond)
			})
		})
	}
}

func TestEventStoreIsNotReachable(t *testing.T) {
	srv := run(t)
	es := srv.Client(t, eventstore.WithMaxAttempts(1))
	n := start(t, es, chief.Config{})
	remove := srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault { return eventstoretest.Cut })
	_, err := n.process(t.Context(), "7", "5")
	requireStatus(t, err, codes.Unavailable, "")
	requireReason(t, err, chief.ReasonNotStored)
	remove()
	require.NoError(t, es.Close())
	_, err = n.process(t.Context(), "7", "5")
	requireStatus(t, err, codes.Unavailable, "closed")
}
