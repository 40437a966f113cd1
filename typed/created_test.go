package typed_test

import (
	"context"
	"iter"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

type ticked struct{}

var (
	tickEvents = typed.NewRegistry[any](typed.JSON[ticked]("ticked"))
	serverTime = time.Date(2027, 1, 8, 19, 41, 0, 0, time.UTC)
)

func writerTime(number int) time.Time {
	return time.Date(2027, 1, 8, 19, 40, 39, 1000*number, time.UTC)
}

// timedPage returns events that are read through links. Each third one is older than the writer's time.
func timedPage(eventType string, count int) (page []eventstore.ResolvedEvent, times []time.Time) {
	for i := range count {
		e := &eventstore.Event{Number: int64(i), Type: eventType, JSON: true, Data: []byte("{}"), Created: serverTime}
		want := serverTime
		if i%3 != 0 {
			want = writerTime(i)
			e.Metadata = []byte(`{"eventsrcTime":"` + want.Format(time.RFC3339Nano) + `"}`)
		}
		page = append(page, eventstore.ResolvedEvent{Event: e, Link: &eventstore.Event{Created: serverTime}})
		times = append(times, want)
	}
	return page, times
}

func sequenceOf(page []eventstore.ResolvedEvent) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for _, e := range page {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// readInEveryWay passes a page to each reader, and calls check with the reader's name and the events that it delivered.
func readInEveryWay[E any](t *testing.T, r *typed.Registry[E], page []eventstore.ResolvedEvent, check func(string, []typed.Event[E])) {
	t.Helper()
	var got []typed.Event[E]
	add := func(_ context.Context, e typed.Event[E]) error {
		got = append(got, e)
		return nil
	}
	done := func(name string) {
		check(name, got)
		got = nil
	}

	for e, err := range typed.Events(r, sequenceOf(page)) {
		require.NoError(t, err)
		got = append(got, e)
	}
	done("Events")

	for e, err := range typed.EventsOfPage(r, page) {
		require.NoError(t, err)
		got = append(got, e)
	}
	done("EventsOfPage")

	for _, e := range page {
		require.NoError(t, typed.Handler(r, add)(t.Context(), e))
	}
	done("Handler")

	inTx := typed.TxHandler(r, func(ctx context.Context, _ int, e typed.Event[E]) error { return add(ctx, e) })
	for _, e := range page {
		require.NoError(t, inTx(t.Context(), 0, e))
	}
	done("TxHandler")

	require.NoError(t, typed.TxBatchHandler(r, func(_ context.Context, _ int, batch []typed.Event[E]) error {
		got = batch
		return nil
	})(t.Context(), 0, page))
	done("TxBatchHandler")
}

func requireWriterTimes[E any](t *testing.T, r *typed.Registry[E], eventType string) {
	t.Helper()
	page, times := timedPage(eventType, 300) // enough for EventsOfPage to use two goroutines
	readInEveryWay(t, r, page, func(reader string, events []typed.Event[E]) {
		require.Len(t, events, len(page), reader)
		for i, e := range events {
			require.EqualValues(t, i, e.Event.Number, reader)
			require.Equal(t, times[i], e.Event.Created, reader)
			require.Equal(t, serverTime, e.Link.Created, reader)
		}
	})

	for i, stored := range page {
		e, _ := r.Decode(stored)
		require.Equal(t, times[i], e.Event.Created)
		require.Equal(t, serverTime, stored.Event.Created, "the caller's event stays as it is")
	}
}

func TestEveryReaderGetsTheTimeOfTheWriter(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	requireWriterTimes(t, tickEvents, "ticked")
	requireWriterTimes(t, tickEvents.Personal(typed.MemoryKeys()), "ticked")
	requireWriterTimes(t, tickEvents.Keep(), "unknown")
	requireWriterTimes(t, typed.NewRawRegistry(), "ticked")
	requireWriterTimes(t, tickEvents.Replace("", [16]byte{}, ticked{}), "unknown")
}

func TestASkippedEventHasTheTimeOfTheWriter(t *testing.T) {
	page, times := timedPage("unknown", 300)
	var noticed []time.Time
	r := tickEvents.Skip(func(e eventstore.ResolvedEvent, _ error) { noticed = append(noticed, e.Event.Created) })

	readInEveryWay(t, r, page, func(reader string, events []typed.Event[any]) {
		require.Empty(t, events, reader)
		require.Equal(t, times, noticed, reader)
		noticed = nil
	})
}

func TestCopiedMetadataGivesANewEventNoOldTime(t *testing.T) {
	page, _ := timedPage("ticked", 2)
	cause := page[1]
	copyAll := func(_ context.Context, events []eventstore.EventData) []eventstore.EventData {
		events[0].Metadata = cause.Event.Metadata
		return events
	}
	copied := typed.NewEvents(copyAll(t.Context(), tickEvents.Encode(ticked{})))
	withTime := typed.WithMetadata(t.Context(), "eventsrcTime", writerTime(1))

	for way, events := range map[string]typed.NewEvents{
		"With":         tickEvents.Encode(ticked{}).With("eventsrcTime", writerTime(1)),
		"CausedBy":     copied.CausedBy(cause),
		"WithMetadata": tickEvents.MetadataFromContext().EncodeContext(withTime, ticked{}),
		"a function":   tickEvents.MetadataFromContext(copyAll).EncodeContext(t.Context(), ticked{}),
	} {
		require.NoError(t, events[0].Err(), way)
		require.NotContains(t, string(events[0].Metadata), "eventsrcTime", way)
	}
	require.Equal(t, cause.Event.Metadata, copied[0].Metadata, "the caller's events stay as they are")
}

func TestAllocTimesOfAPage(t *testing.T) {
	page, _ := timedPage("ticked", 200)
	r := typed.NewRawRegistry()
	require.Less(t, testing.AllocsPerRun(10, func() {
		for _, err := range typed.EventsOfPage(r, page) {
			require.NoError(t, err)
		}
	}), 20.0)
}
