package conformance_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestSoftDelete(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	client := srv.Client(t)
	stream := newStream("soft")
	_, err := client.Append(ctx, stream, eventstore.NoStream, numbered(0, 3))
	require.NoError(t, err)
	for _, expected := range []eventstore.ExpectedVersion{0, 1, 3, eventstore.NoStream} {
		_, err = client.Delete(ctx, stream, expected)
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion, "%s", expected)
		require.False(t, eventstore.MaybeApplied(err))
	}
	_, err = client.ReadEvent(ctx, stream, eventstore.End)
	require.NoError(t, err, "the events must still be there")
	result, err := client.Delete(ctx, stream, 2)
	require.NoError(t, err)
	require.Positive(t, result.Position.Commit)
	_, err = client.ReadEvent(ctx, stream, eventstore.At(0))
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	// Delete it again with each expected version that is now allowed.
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, 2, eventstore.NoStream} {
		_, err = client.Delete(ctx, stream, expected)
		require.NoError(t, err, "%s", expected)
	}
	for _, expected := range []eventstore.ExpectedVersion{0, 1, 3} {
		_, err = client.Delete(ctx, stream, expected)
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion, "%s", expected)
	}
	_, err = client.ReadEvent(ctx, stream, eventstore.End)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
}

func TestUndelete(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	p := dialPeer(t, srv)
	client := srv.Client(t)
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.NoStream, 2} {
		t.Run(expected.String(), func(t *testing.T) {
			stream := p.in(softDeleted)
			_, err := client.Append(ctx, stream, eventstore.StreamExists, numbered(3, 1))
			require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
			_, err = client.Append(ctx, stream, 1, numbered(3, 1))
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
			result, err := client.Append(ctx, stream, expected, numbered(3, 2))
			require.NoError(t, err)
			require.Equal(t, []eventstore.ExpectedVersion{3, 4}, []eventstore.ExpectedVersion{result.First, result.Last})
			p.waitUntilUndeleted(stream)
			want := 3 // the old events do not come back
			for e, err := range client.ReadStream(ctx, stream, eventstore.Start) {
				require.NoError(t, err)
				isNumbered(t, want, e)
				want++
			}
			require.Equal(t, 5, want)
			_, err = client.ReadEvent(ctx, stream, eventstore.At(2))
			require.ErrorIs(t, err, eventstore.ErrEventNotFound)
			require.Equal(t, page{result: messages.ReadStreamSuccess, numbers: []int64{4, 3}, next: -1, last: 4, end: true}, p.backward(stream, -1, 10))

			// Delete and undelete it again.
			_, err = client.Delete(ctx, stream, 4)
			require.NoError(t, err)
			result, err = client.Append(ctx, stream, eventstore.NoStream, numbered(5, 1))
			require.NoError(t, err)
			require.EqualValues(t, 5, result.Last)
			p.waitUntilUndeleted(stream)
			require.Equal(t, page{result: messages.ReadStreamSuccess, numbers: []int64{5}, next: 6, last: 5, end: true}, p.forward(stream, 5, 10))
		})
	}
}

// A stream that does not exist can be deleted. A later write starts at event number 0. Servers from 21.10 on
// refuse the soft delete, and the client takes that as a success.
func TestDeleteOfAMissingStream(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	client := srv.Client(t)
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.NoStream} {
		stream := newStream("never")
		_, err := client.Delete(ctx, stream, 0)
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
		_, err = client.HardDelete(ctx, stream, 0)
		require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
		_, err = client.Delete(ctx, stream, expected)
		require.NoError(t, err)
		result, err := client.Append(ctx, stream, eventstore.NoStream, numbered(0, 1))
		require.NoError(t, err)
		require.EqualValues(t, 0, result.First)

		stream = newStream("never")
		_, err = client.HardDelete(ctx, stream, expected)
		require.NoError(t, err)
		_, err = client.Append(ctx, stream, eventstore.NoStream, numbered(0, 1))
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
	}
}

func TestHardDelete(t *testing.T) {
	ctx := testContext(t)
	srv := serve(t)
	p := dialPeer(t, srv)
	client := srv.Client(t)
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, 2} {
		stream := p.in(existing)
		for _, wrong := range []eventstore.ExpectedVersion{0, 1, 3, eventstore.NoStream} {
			_, err := client.HardDelete(ctx, stream, wrong)
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion, "%s", wrong)
		}
		result, err := client.HardDelete(ctx, stream, expected)
		require.NoError(t, err)
		require.Positive(t, result.Position.Commit)
		for _, again := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.NoStream, 2, 7} {
			_, err := client.HardDelete(ctx, stream, again)
			require.ErrorIs(t, err, eventstore.ErrStreamDeleted, "%s", again)
			_, err = client.Delete(ctx, stream, again)
			require.ErrorIs(t, err, eventstore.ErrStreamDeleted, "%s", again)
			_, err = client.Append(ctx, stream, again, numbered(0, 1))
			require.ErrorIs(t, err, eventstore.ErrStreamDeleted, "%s", again)
		}
	}
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.NoStream, 2} {
		_, err := client.HardDelete(ctx, p.in(softDeleted), expected)
		require.NoError(t, err, "soft-deleted, %s", expected)
	}
}

// Replies to refused deletes have no positions. Some expected versions are not valid.
func TestRefusedDeletes(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := p.in(existing)
	for _, hard := range []bool{false, true} {
		m := p.delete(stream, 1, hard)
		require.Equal(t, messages.WrongExpectedVersion, m.GetResult())
		require.Equal(t, "Wrong expected version.", m.GetMessage())
		require.Equal(t, []int64{-1, -1}, []int64{m.GetPreparePosition(), m.GetCommitPosition()})
		for _, expected := range []int64{-3, -5} {
			p.refused(p.call(deleteOf(stream, expected, hard)), "DeleteStream")
		}
		if !since(t, "21.10") && !p.bridged { // newer servers accept StreamExists
			p.refused(p.call(deleteOf(stream, -4, hard)), "DeleteStream")
		}
		p.refused(p.call(deleteOf("", -2, hard)), "DeleteStream")
		for _, metastream := range []string{"$$" + stream} {
			m := p.delete(metastream, -2, hard)
			require.Equal(t, messages.AccessDenied, m.GetResult())
			require.Equal(t, []int64{-1, -1}, []int64{m.GetPreparePosition(), m.GetCommitPosition()})
		}
	}
	soft, gone := p.in(softDeleted), p.in(hardDeleted)
	for _, expected := range []int64{0, 1, 3} {
		require.Equal(t, messages.WrongExpectedVersion, p.delete(soft, expected, true).GetResult(), expected)
	}
	for _, expected := range []int64{-2, messages.DeletedNumber} {
		m := p.delete(gone, expected, true)
		require.Equal(t, messages.StreamDeleted, m.GetResult(), expected)
		require.Equal(t, "Stream is deleted.", m.GetMessage())
	}
}

// A soft delete replaces the whole metadata, also when it is repeated.
func TestSoftDeleteIsMetadata(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := p.in(existing)
	softly := `{"$tb":9223372036854775807}`
	if p.before40() {
		softly = `{"$tb":2147483647}`
	}
	p.setMetadata(stream, `{"a":1,"$maxCount":2,"$acl":{"$r":"$all"}}`)
	for n := range int64(3) {
		m := p.delete(stream, []int64{2, -2, -1}[n], false)
		require.Equal(t, messages.Success, m.GetResult())
		require.Nil(t, m.Message)
		require.Equal(t, m.GetCommitPosition(), m.GetPreparePosition())
		e := p.readEvent("$$"+stream, -1).GetEvent().GetEvent()
		require.Equal(t, n+1, e.GetEventNumber())
		require.Equal(t, "$metadata", e.GetEventType())
		require.Equal(t, softly, string(e.GetData()))
		require.EqualValues(t, 1, e.GetDataContentType())
		require.Empty(t, e.GetMetadata())
	}
	never := p.in(missing)
	if since(t, "21.10") {
		require.Equal(t, messages.WrongExpectedVersion, p.delete(never, -1, false).GetResult())
		return
	}
	// This is also true for a stream that has never existed.
	require.Equal(t, messages.Success, p.delete(never, -1, false).GetResult())
	require.Equal(t, page{result: messages.ReadStreamNoStream, next: -1, last: -1, end: true}, p.forward(never, 0, 5))
	require.Equal(t, messages.StreamDeleted, p.append(never, -4, "a").GetResult())
	requireWritten(t, p.append(never, -2, "a"), 0, 0)
	p.waitUntilUndeleted(never)
	json, version := p.metadataOf(never)
	require.Equal(t, []any{`{"$tb":0}`, int64(1)}, []any{json, version})
}

// An empty write undeletes a stream. A repeated write does not.
func TestWhatUndeletes(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	for _, expected := range []int64{-2, 2} {
		stream := p.in(softDeleted)
		requireWritten(t, p.append(stream, expected), 3, 2)
		p.waitUntilUndeleted(stream)
		require.Equal(t, page{result: messages.ReadStreamSuccess, next: 3, last: 2, end: p.bridged}, p.forward(stream, 0, 3))
		require.Equal(t, page{result: messages.ReadStreamSuccess, next: 3, last: 2, end: true}, p.forward(stream, 3, 3))
		json, version := p.metadataOf(stream)
		require.Equal(t, []any{`{"$tb":3}`, int64(1)}, []any{json, version})
	}
	for _, expected := range []int64{-2, -1, 0} {
		stream := newStream("retried")
		p := dialPeer(t, srv)
		requireWritten(t, p.append(stream, -1, "a", "b", "c"), 0, 2)
		require.Equal(t, messages.Success, p.delete(stream, 2, false).GetResult())
		if expected == 0 {
			requireHidden(t, p.append(stream, expected, "b", "c"), 1, 2)
		} else {
			requireHidden(t, p.append(stream, expected, "a", "b", "c"), 0, 2)
		}
		require.Equal(t, messages.ReadStreamNoStream, p.forward(stream, 0, 3).result)
		_, version := p.metadataOf(stream)
		require.Zero(t, version)
	}
	stream := p.in(softDeleted)
	if sinceVersion(t, "26.0", 26, 0, 3) {
		requireWritten(t, p.append(stream, -1), 3, 2)
		p.waitUntilUndeleted(stream)
		stream = p.in(softDeleted)
	} else {
		requireWrongVersion(t, p.append(stream, -1), 2) // empty, with a version before the last event
	}
	requireWrongVersion(t, p.append(stream, 1), 2)
	requireWrongVersion(t, p.append(stream, 1, "x"), 2)
	requireWrongVersion(t, p.append(stream, 3, "x"), 2)
	require.Equal(t, messages.ReadStreamNoStream, p.forward(stream, 0, 3).result)
}

// A subscription receives the tombstone. After that nothing can be written. The metastream can be written if it had
// events before, but cannot be read.
func TestTombstone(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := p.in(softDeleted)
	id, _ := p.subscribe(stream)
	metaID, _ := p.subscribe("$$" + stream)
	m := p.delete(stream, -2, true)
	require.Equal(t, messages.Success, m.GetResult())
	e := p.event(id)
	require.Equal(t, messages.DeletedNumber, e.GetEvent().GetEventNumber())
	require.Equal(t, "$streamDeleted", e.GetEvent().GetEventType())
	require.Empty(t, e.GetEvent().GetData())
	require.Zero(t, e.GetEvent().GetDataContentType())
	require.Equal(t, m.GetCommitPosition(), e.GetCommitPosition())

	deleted := page{result: messages.ReadStreamStreamDeleted, next: -1, last: messages.DeletedNumber, end: true}
	for _, name := range []string{stream, "$$" + stream} {
		require.Equal(t, deleted, p.forward(name, 0, 3))
		require.Equal(t, deleted, p.backward(name, -1, 3))
		for _, number := range []int64{-1, 0, messages.DeletedNumber} {
			require.Equal(t, messages.ReadEventStreamDeleted, p.readEvent(name, number).GetResult())
		}
	}
	for _, expected := range []int64{-4, -2, -1, 0, 2, messages.DeletedNumber} {
		require.Equal(t, messages.StreamDeleted, p.append(stream, expected, "x").GetResult(), expected)
		if expected >= -2 {
			require.Equal(t, messages.StreamDeleted, p.delete(stream, expected, expected%2 == 0).GetResult(), expected)
		}
	}
	// The stream is still soft-deleted too, so new metadata undelete it, with events after the tombstone.
	after := "-9223372036854775808"
	if p.before40() {
		after = "2147483648"
	}
	require.EqualValues(t, 1, p.setMetadata(stream, `{"a":1}`))
	require.EqualValues(t, 3, p.setMetadata(stream, `{"a":2}`))
	for n, want := range []string{`{"a":1}`, `{"a":1,"$tb":` + after + `}`, `{"a":2}`} {
		e := p.event(metaID).GetEvent()
		require.EqualValues(t, n+1, e.GetEventNumber())
		require.Equal(t, want, string(e.GetData()))
	}
	require.Equal(t, deleted, p.forward("$$"+stream, 0, 3))

	// A metastream without events is closed too.
	stream = p.in(hardDeleted)
	require.Equal(t, messages.StreamDeleted, p.metadata(stream, `{"a":1}`).GetResult())
	never := p.in(missing)
	require.Equal(t, messages.Success, p.delete(never, -1, true).GetResult())
	require.Equal(t, deleted, p.forward(never, 0, 3))
	require.Equal(t, messages.StreamDeleted, p.append(never, -1, "x").GetResult())
}

// Requests that are sent together must see the changes of the earlier ones.
func TestDeletesInOneSend(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := newStream("send")
	requests := []messages.Request{
		&messages.Append{Stream: stream, Expected: -1, Events: p.named("a"), RequireLeader: true},
		deleteOf(stream, 0, false),
		&messages.Append{Stream: stream, Expected: 0, Events: p.named("b"), RequireLeader: true},
		deleteOf(stream, 1, true),
		&messages.Append{Stream: stream, Expected: -2, Events: p.named("c"), RequireLeader: true},
	}
	var frames []byte
	ids := make([]messages.ID, len(requests))
	for i, r := range requests {
		ids[i] = p.id()
		frames = append(frames, p.frame(ids[i], r, p.ordered()...)...)
	}
	p.write(frames)
	for i, want := range []messages.OperationResult{messages.Success, messages.Success, messages.Success, messages.Success, messages.StreamDeleted} {
		if i%2 == 0 {
			var m pb.WriteEventsCompleted
			p.reply(ids[i]).into(t, messages.WriteEventsCompleted, &m)
			require.Equal(t, want, m.GetResult(), i)
			continue
		}
		var m pb.DeleteStreamCompleted
		p.reply(ids[i]).into(t, messages.DeleteStreamCompleted, &m)
		require.Equal(t, want, m.GetResult(), i)
	}
}

// Only administrators may delete a system stream, and nobody may delete a metastream.
func TestDeniedDeletes(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	for _, stream := range []string{"$" + newStream("denied"), "$$" + p.in(existing), "$all"} {
		for _, hard := range []bool{false, true} {
			m := p.delete(stream, -2, hard)
			require.Equal(t, messages.AccessDenied, m.GetResult(), stream)
			require.Equal(t, textDenied(t), m.GetMessage())
			require.Equal(t, []int64{-1, -1}, []int64{m.GetPreparePosition(), m.GetCommitPosition()})
		}
	}
	for _, stream := range []string{"$$" + p.in(existing), "$all"} {
		for _, hard := range []bool{false, true} {
			var m pb.DeleteStreamCompleted
			p.call(deleteOf(stream, -2, hard), p.admin()...).into(t, messages.DeleteStreamCompleted, &m)
			require.Equal(t, messages.AccessDenied, m.GetResult(), stream)
		}
	}
}
