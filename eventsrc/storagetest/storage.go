// Package storagetest is a conformance test suite for implementations of [eventsrc.Storage] and
// [eventsrc.SnapshotStorage]:
//
//	func TestStorage(t *testing.T) {
//		storagetest.Run(t, func(t *testing.T) eventsrc.Storage { return openMyStorage(t) })
//	}
//
// The tests use unique stream names, so the storage does not have to be empty.
package storagetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// Run tests a storage. Every call of open must return a storage with the same underlying data, as if another process
// had opened it. If the storage implements [eventsrc.MultiAppender], [eventsrc.Rewriter] or [eventsrc.Lister], Run
// tests those methods too.
func Run(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	for _, test := range []struct {
		name string
		run  func(t *testing.T, open func(t *testing.T) eventsrc.Storage)
	}{
		{"events are stored after the expected one", testAppend},
		{"pages", testPages},
		{"the first events are deleted", testTruncate},
		{"large events", testLargeEvents},
		{"any stream name", testNames},
		{"many writers", testWriters},
		{"random operations", testRandom},
		{"following", testFollow},
		{"contexts that have ended", testContexts},
		{"events that are not valid", testInvalidEvents},
		{"several streams at once", testAppendStreams},
		{"checks of other streams", testWriteSkew},
		{"calls with Once", testOnce},
		{"an outside call and a deletion", testCallAndDelete},
		{"rewriting", testRewrite},
		{"listing", testList},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, open) })
	}
}

func newStream() string { return "storagetest-" + uuid.NewString() }

// newEvents returns events with different contents.
func newEvents(count int) []eventstore.EventData {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{
			ID:       uuid.New(),
			Type:     fmt.Sprint("type ", i%3),
			JSON:     i%2 == 0,
			Data:     fmt.Appendf(nil, `{"number":%d}`, i),
			Metadata: []byte(`{"by":"Eve"}`),
		}
	}
	return events
}

// read returns a stream's events from the given number on. It checks the rules that every page must satisfy.
func read(t *testing.T, storage eventsrc.Storage, stream string, from int64, count int) []eventstore.EventData {
	t.Helper()
	events := []eventstore.EventData{}
	for next := from; ; {
		page, err := storage.ReadPage(t.Context(), stream, next, count)
		require.NoError(t, err)
		require.LessOrEqual(t, len(page.Events), count)

		for _, e := range page.Events {
			require.Equal(t, stream, e.Event.Stream)
			require.Equal(t, next, e.Event.Number, "the events are ascending, without gaps and duplicates")
			require.Equal(t, "UTC", e.Event.Created.Location().String())
			next++
			events = append(events, eventstore.EventData{
				ID:       e.Event.ID,
				Type:     e.Event.Type,
				JSON:     e.Event.JSON,
				Data:     e.Event.Data,
				Metadata: e.Event.Metadata,
			})
		}

		if page.End {
			require.Less(t, page.Last, next)
			return events
		}

		require.NotEmpty(t, page.Events)
		n, ok := page.Next.Number()
		require.True(t, ok)
		require.Equal(t, next, n)
		require.GreaterOrEqual(t, page.Last, next)
	}
}

func testAppend(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, other, stream, events := open(t), open(t), newStream(), newEvents(6)
	for i, step := range []struct {
		name     string
		expected eventstore.ExpectedVersion
		events   []eventstore.EventData
		first    int64 // the number that the first event should get, or -1 if the append should conflict
	}{
		{"a stream that does not exist", 0, events[:1], -1},
		{"the first events", eventstore.NoStream, events[:2], 0},
		{"the same again", eventstore.NoStream, events[:2], 0},
		{"other events for the same version", eventstore.NoStream, events[2:4], -1},
		{"a version that was too low", 0, events[2:4], -1},
		{"a version that is too high", 2, events[2:4], -1},
		{"the next events", 1, events[2:4], 2},
		{"the same again", 1, events[2:4], 2},
		{"the first ones again", eventstore.NoStream, events[:2], 0},
		{"without a version", eventstore.Any, events[4:], 4},
	} {
		written, err := []eventsrc.Storage{storage, other}[i%2].Append(t.Context(), stream, step.expected, step.events)
		if step.first < 0 {
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion, step.name)
			require.False(t, eventstore.MaybeApplied(err), step.name)
			continue
		}

		require.NoError(t, err, step.name)
		require.Equal(t, eventstore.ExpectedVersion(step.first), written.First, step.name)
		require.Equal(t, eventstore.ExpectedVersion(step.first+int64(len(step.events))-1), written.Last, step.name)
	}

	require.Equal(t, events, read(t, other, stream, 0, 4))
	require.Empty(t, read(t, storage, newStream(), 0, 4))
}

func testPages(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream := open(t), newStream()
	for _, from := range []int64{0, 5} {
		page, err := storage.ReadPage(t.Context(), stream, from, 10)
		require.NoError(t, err)
		require.Empty(t, page.Events)
		require.True(t, page.End)
		require.Equal(t, int64(-1), page.Last)
	}

	events := newEvents(23)
	last := eventstore.NoStream
	for _, part := range [][]eventstore.EventData{events[:1], events[1:12], events[12:]} {
		written, err := storage.Append(t.Context(), stream, last, part)
		require.NoError(t, err)
		last = written.Last
	}

	for _, count := range []int{1, 5, 22, 23, 24, 1000} {
		for _, from := range []int64{0, 1, 11, 12, 22, 23, 30} {
			require.Equal(t, events[min(from, 23):], read(t, storage, stream, from, count))
		}
	}
}

func testTruncate(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream := open(t), newStream()
	require.NoError(t, storage.TruncateBefore(t.Context(), newStream(), 5), "a stream without events")

	events := newEvents(10)
	_, err := storage.Append(t.Context(), stream, eventstore.NoStream, events[:6])
	require.NoError(t, err)
	_, err = storage.Append(t.Context(), stream, 5, events[6:])
	require.NoError(t, err)

	for _, number := range []int64{4, 7, 7} {
		require.NoError(t, storage.TruncateBefore(t.Context(), stream, number))
		require.Equal(t, events[number:], read(t, open(t), stream, number, 3))
		page, err := storage.ReadPage(t.Context(), stream, 0, 3)
		require.NoError(t, err)
		require.Equal(t, number, page.Events[0].Event.Number, "a read from a deleted event begins with the next one")
	}

	written, err := storage.Append(t.Context(), stream, 9, newEvents(1))
	require.NoError(t, err)
	require.Equal(t, eventstore.ExpectedVersion(10), written.First, "numbering continues after a truncation")
}

func testLargeEvents(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream := open(t), newStream()
	last, events := eventstore.NoStream, newEvents(150) // 4.5 MB
	for i := range events {
		events[i].Data = bytes.Repeat([]byte{byte(i)}, 30_000)
		events[i].JSON = false
	}

	for i := 0; i < len(events); i += 10 {
		written, err := storage.Append(t.Context(), stream, last, events[i:i+10])
		require.NoError(t, err)
		last = written.Last
	}
	require.Equal(t, events, read(t, storage, stream, 0, 1000))
}

func testNames(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, prefix := open(t), newStream()
	names := []string{"-", " ", "a/b?c#d", "é€😀", "$x", "a.1", `"'`, "%41", "A", "a", "a_b", "a%", "AB", strings.Repeat("x", 300)}
	events := newEvents(len(names))
	for i, name := range names {
		_, err := storage.Append(t.Context(), prefix+name, eventstore.NoStream, events[i:i+1])
		require.NoError(t, err, "%q", name)
	}

	for i, name := range names {
		require.Equal(t, events[i:i+1], read(t, storage, prefix+name, 0, 10), "%q", name)
	}
}

// testWriters has several writers append to one stream at once, each expecting the last version that it has seen.
func testWriters(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	const writers, appends = 4, 15
	stream := newStream()
	var running sync.WaitGroup
	errs, stored := make([]error, writers), make([][]eventstore.EventData, writers)
	firsts := make([][]int64, writers)

	for i := range writers {
		storage := open(t)
		running.Go(func() {
			last := eventstore.NoStream
			for len(firsts[i]) < appends {
				events := newEvents(2)
				written, err := storage.Append(t.Context(), stream, last, events)
				if errors.Is(err, eventstore.ErrWrongExpectedVersion) {
					var page eventstore.Page
					if page, err = storage.ReadPage(t.Context(), stream, 0, 1); err == nil {
						last = page.Version()
						continue
					}
				}
				if err != nil {
					errs[i] = err
					return
				}

				last = written.Last
				firsts[i] = append(firsts[i], int64(written.First))
				stored[i] = append(stored[i], events...)
			}
		})
	}
	running.Wait()
	require.NoError(t, errors.Join(errs...))

	all := read(t, open(t), stream, 0, 100)
	require.Len(t, all, 2*writers*appends)
	for i := range writers {
		for n, first := range firsts[i] {
			require.Equal(t, stored[i][2*n:2*n+2], all[first:first+2])
		}
	}
}

// testRandom checks that random appends have the same results in the storage as in the in-memory implementation.
func testRandom(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	seed := rand.Uint64()
	rnd := rand.New(rand.NewPCG(seed, 0))
	storage, model, stream := open(t), eventsrc.Memory(), newStream()
	old := newEvents(1)

	for i := range 100 {
		expected := eventstore.ExpectedVersion(rnd.IntN(i+3) - 2)
		page, err := model.ReadPage(t.Context(), stream, 0, 1)
		require.NoError(t, err)
		if rnd.IntN(2) == 0 {
			expected = page.Version()
		}

		events := newEvents(1 + rnd.IntN(4))
		if rnd.IntN(4) == 0 && expected != eventstore.Any {
			events = old
		}
		old = events

		want, wantErr := model.Append(t.Context(), stream, expected, events)
		have, err := storage.Append(t.Context(), stream, expected, events)
		require.Equal(t, errors.Is(wantErr, eventstore.ErrWrongExpectedVersion), errors.Is(err, eventstore.ErrWrongExpectedVersion),
			"%d: %v, seed %d", i, err, seed)
		if wantErr == nil {
			require.NoError(t, err)
			require.Equal(t, []eventstore.ExpectedVersion{want.First, want.Last},
				[]eventstore.ExpectedVersion{have.First, have.Last}, "%d, seed %d", i, seed)
		}
	}

	require.Equal(t, read(t, model, stream, 0, 1000), read(t, storage, stream, 0, 7))
}

func testFollow(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	stream, events := newStream(), newEvents(30)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	writer := open(t)
	var running sync.WaitGroup
	running.Go(func() {
		last := eventstore.NoStream
		for i := 0; i < len(events); i += 3 {
			written, err := writer.Append(ctx, stream, last, events[i:i+3])
			if err != nil {
				t.Errorf("append: %v", err)
				cancel()
				return
			}
			last = written.Last
		}
	})
	defer running.Wait()

	for _, from := range []int64{0, 4, 29} {
		next := from
		for e, err := range open(t).Follow(ctx, stream, from) {
			require.NoError(t, err)
			require.Equal(t, next, e.Event.Number)
			require.Equal(t, events[next].ID, e.Event.ID)
			next++
			if next == int64(len(events)) {
				break
			}
		}
		require.Equal(t, int64(len(events)), next)
	}

	// The loop below cancels ctx at the last event. Let the writer finish first, or its last append could be canceled
	// while it still waits for the reply.
	running.Wait()
	for e, err := range open(t).Follow(ctx, stream, 0) {
		if err != nil {
			require.ErrorIs(t, err, context.Canceled)
			return
		}
		if e.Event.Number == int64(len(events))-1 {
			cancel()
		}
	}
	require.Fail(t, "Follow ended without an error")
}

func testContexts(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream := open(t), newStream()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	_, err := storage.Append(ctx, stream, eventstore.NoStream, newEvents(1))
	require.ErrorIs(t, err, context.Canceled)
	_, err = storage.ReadPage(ctx, stream, 0, 10)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, storage.TruncateBefore(ctx, stream, 1), context.Canceled)
	for _, err := range storage.Follow(ctx, stream, 0) {
		require.ErrorIs(t, err, context.Canceled)
	}
	require.Empty(t, read(t, storage, stream, 0, 10), "nothing was stored")
}

func testInvalidEvents(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream, broken := open(t), newStream(), errors.New("cannot be encoded")
	events := newEvents(3)
	events[1] = events[1].WithError(broken)
	_, err := storage.Append(t.Context(), stream, eventstore.NoStream, events)
	require.ErrorIs(t, err, broken)
	require.Empty(t, read(t, storage, stream, 0, 10))

	events = newEvents(2)
	events[0].ID = uuid.Nil
	events[1].ID = uuid.Nil
	events[0].Data = nil
	events[0].Metadata = nil
	events[0].JSON = false
	_, err = storage.Append(t.Context(), stream, eventstore.NoStream, events)
	require.NoError(t, err)
	stored := read(t, storage, stream, 0, 10)
	require.Len(t, stored, 2)
	require.NotEqual(t, uuid.Nil, stored[0].ID, "an event without an ID gets one")
	require.NotEqual(t, stored[0].ID, stored[1].ID)
	require.Empty(t, stored[0].Data)
}

func testList(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, ok := open(t).(eventsrc.Lister)
	if !ok {
		return
	}

	prefix := newStream()
	var want []string
	for _, name := range []string{"-a", "-b%", "-b_", "-c"} {
		_, err := storage.Append(t.Context(), prefix+name, eventstore.NoStream, newEvents(2))
		require.NoError(t, err)
		want = append(want, prefix+name)
	}

	all := func(prefix string) (names []string) {
		for name, err := range storage.Streams(t.Context(), prefix) {
			require.NoError(t, err)
			names = append(names, name)
		}
		return names
	}
	require.ElementsMatch(t, want, all(prefix))
	require.Equal(t, want[1:2], all(prefix+"-b%"), "the prefix must not be treated as a pattern")
	require.Empty(t, all(prefix+"-d"))

	for range storage.Streams(t.Context(), prefix) { //nolint:errcheck // the loop above has checked the results
		break // check that the iterator copes with an early exit
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, err := range storage.Streams(ctx, prefix) {
		require.ErrorIs(t, err, context.Canceled)
	}
}

func testRewrite(t *testing.T, open func(t *testing.T) eventsrc.Storage) {
	t.Helper()
	storage, stream, events := open(t), newStream(), newEvents(5)
	_, err := storage.Append(t.Context(), stream, eventstore.NoStream, events)
	require.NoError(t, err)
	page, err := storage.ReadPage(t.Context(), stream, 0, 10)
	require.NoError(t, err)

	old, next := *page.Events[2].Event, newEvents(1)[0]
	err = eventsrc.UnsafeRewrite(t.Context(), storage, old, next)
	if _, ok := storage.(eventsrc.Rewriter); !ok {
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.Equal(t, events, read(t, storage, stream, 0, 10))
		return
	}

	require.NoError(t, err)
	events[2] = next
	require.Equal(t, events, read(t, open(t), stream, 0, 10), "only one event changes")
	after, err := storage.ReadPage(t.Context(), stream, 2, 1)
	require.NoError(t, err)
	require.Equal(t, old.Created, after.Events[0].Event.Created)

	require.ErrorIs(t, eventsrc.UnsafeRewrite(t.Context(), storage, old, newEvents(1)[0]), eventsrc.ErrOtherEvent,
		"the stored event has changed")

	changed := *after.Events[0].Event
	changed.Data = []byte(`{"number":99}`)
	require.ErrorIs(t, eventsrc.UnsafeRewrite(t.Context(), storage, changed, newEvents(1)[0]), eventsrc.ErrOtherEvent,
		"the content must match too")

	changed = *after.Events[0].Event
	changed.Number = 17
	require.ErrorIs(t, eventsrc.UnsafeRewrite(t.Context(), storage, changed, newEvents(1)[0]), eventsrc.ErrOtherEvent,
		"there is no such event")
	require.Equal(t, events, read(t, storage, stream, 0, 10))
}
