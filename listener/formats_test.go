package listener_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

func TestTheStoredFormOfHeldEvents(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		for i := range 4 {
			event := eventstore.EventData{ID: [16]byte{15: byte(i + 1)}, Type: "numbered"}
			_, err := c.AppendOne(t.Context(), "s", eventstore.Any, event)
			require.NoError(t, err)
		}
		held := func(number, id string) string {
			return `{"at":"after ` + number + `","key":"s","name":"` + number + `@s","target":"` + number + `@s",` +
				`"id":"00000000-0000-0000-0000-00000000000` + id + `","created":"2000-01-01T00:00:00Z"`
		}
		for _, record := range []string{
			`{"listener":"l","changes":[` + held("0", "1") + `,"attempts":2,"error":"poison"}]}`,
			`{"listener":"l","previous":"at 0","changes":[{"at":"after 0","released":true}]}`, // no checkpoint leads to it
			`{"listener":"l","previous":"at 0","changes":[` + held("1", "2") + `},` + held("2", "3") + `}]}`,
		} {
			_, err := c.AppendOne(t.Context(), "skipped-l/held", eventstore.Any, eventstore.EventData{Type: "listener-held", Data: []byte(record)})
			require.NoError(t, err)
		}
		require.Equal(t, "poison", failures(t, c, "skipped-l")[0].Error)
		for text, want := range map[string][]int64{"after 2 held 2": {0, 1, 2, 3}, "after 2 held 2-0": {1, 2, 3}, "after 2 held 2-0-2": {2, 3}} {
			var at eventstore.Checkpoint
			require.NoError(t, at.UnmarshalText([]byte(text)))
			require.Equal(t, text, at.String())
			r := releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s"}}
			require.NoError(t, r.store.Save(t.Context(), "l", at))
			r.run(r.failingFor())
			require.Equal(t, want, r.applied(), text)
			require.Equal(t, eventstore.After(3), r.store.data.checkpoints["l"])
		}
	})
}

func TestACheckpointWithABadNoteIsRefused(t *testing.T) {
	var at eventstore.Checkpoint
	for _, text := range []string{"after 2 held ", "after 2 held x", "after x held 1", "after 2 with ", "after 2 with a\nb", "after 2 with größe"} {
		require.ErrorIs(t, at.UnmarshalText([]byte(text)), eventstore.ErrArgument, text)
	}
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		r := releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenHold(1)}}
		r.run(r.failingFor(0))
		for _, text := range []string{"after 0 held -", "after 0 held 0-0", "after 0 held 0-1", "after 0 held 0--1", "after 0 held 0-0-0", "after 0 held 99999999999999999999"} {
			require.NoError(t, at.UnmarshalText([]byte(text)))
			require.NoError(t, r.store.Save(t.Context(), "l", at))
			require.ErrorContains(t, r.failingFor().Run(t.Context()), "is not a valid checkpoint", text)
		}
	})
}

func TestTheStoredFormOfObsoleteRecords(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		for _, record := range []string{
			`{"listener":"l","stream":"s","number":0,"attempts":1,"error":"before","at":"after C:10/P:10"}`,
			`{"listener":"l","stream":"s","number":1,"attempts":1,"error":"void","at":"after C:30/P:30"}`,
			`{"listener":"l","stream":"s","number":2,"attempts":1,"error":"without a position"}`,
			`{"listener":"l","stream":"s","number":1,"attempts":1,"error":"later","at":"after C:30/P:30"}`,
		} {
			_, err := c.AppendOne(t.Context(), "parked", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@s"), Metadata: []byte(record)})
			require.NoError(t, err)
		}
		var m eventstore.StreamMetadata
		require.NoError(t, m.UnmarshalJSON([]byte(`{"voidFailures":[{"listener":"l","before":3,"after":"after C:20/P:20"}]}`)))
		_, err := c.SetMetadata(t.Context(), "parked", eventstore.Any, m)
		require.NoError(t, err)
		var texts []string
		for _, f := range failures(t, c, "parked") {
			texts = append(texts, f.Error)
		}
		require.Equal(t, []string{"before", "without a position", "later"}, texts)
	})
}

func TestTheStoredFormOfTheFailuresOfPartitions(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		for _, partition := range []string{"partition-0", "partition-1"} {
			record := `{"listener":"l","stream":"s","number":0,"attempts":1,"error":"` + partition + `","partition":"` + partition + `"}`
			_, err := c.AppendOne(t.Context(), "skipped-l", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@s"), Metadata: []byte(record)})
			require.NoError(t, err)
		}
		var m eventstore.StreamMetadata
		require.NoError(t, m.UnmarshalJSON([]byte(`{"voidFailures":[{"listener":"l","before":2,"after":"start","partition":"partition-0"}]}`)))
		_, err := c.SetMetadata(t.Context(), "skipped-l", eventstore.Any, m)
		require.NoError(t, err)
		for stream, record := range map[string]string{
			"skipped-l/held":             `{"listener":"l","partitions":3}`,
			"skipped-l/held/partition-2": `{"listener":"l","changes":[{"at":"after 1","key":"s","name":"1@s","target":"1@s","attempts":2,"error":"held"}]}`,
		} {
			_, err := c.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: "listener-held", Data: []byte(record)})
			require.NoError(t, err)
		}
		var texts []string
		for _, f := range failures(t, c, "skipped-l") {
			texts = append(texts, f.Error)
		}
		require.Equal(t, []string{"partition-1", "held"}, texts)
	})
}

// The ID of a record is made with SHA-1, which FIPS mode forbids. It must stay the same, so that replicas of different
// releases recognize each other's records.
func TestTheIDOfAFailureRecordInFIPSMode(t *testing.T) {
	if !testenv.InFIPSMode(t) {
		return
	}

	c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t) // on the real clock, from which FIPS mode gets its entropy
	write(t, c, 0, 2)

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	cfg := listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1), OnCaughtUp: func(context.Context) { stop() }}
	l, err := listener.New(c, cfg, failingFrom(1, errors.New("a bug")))
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))

	record, err := c.LastEvent(t.Context(), listener.SkippedStream("l"))
	require.NoError(t, err)
	require.Equal(t, "4642da15-560e-5a2f-947a-d6b6fbc1c91f", record.Original().ID.String())
}

func TestTheStoredFormOfAPatch(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 8)
		store := listener.MemoryStore()
		for name, text := range map[string]string{"l": "after 7", "l/patch/fees": "after 2", "l/patch-until/fees": "after 4"} {
			var at eventstore.Checkpoint
			require.NoError(t, at.UnmarshalText([]byte(text)))
			require.NoError(t, store.Save(t.Context(), name, at))
		}

		got, err := patched(t, c, listener.Config{Name: "l", Stream: "s", Store: store}, listener.PatchConfig{Name: "fees"})
		require.NoError(t, err)
		require.Equal(t, []string{"3@s", "4@s"}, got)
	})
}
