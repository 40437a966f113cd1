package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

// sideTables are the tables of Chief of State for read sides.
const sideTables = `
CREATE TABLE event_tag (
	event_id bigint REFERENCES event_journal (ordering) ON DELETE CASCADE, tag varchar(256), PRIMARY KEY (event_id, tag));
CREATE TABLE read_side_offsets (
	projection_name varchar(255), projection_key varchar(255), current_offset varchar(255) NOT NULL, manifest varchar(4) NOT NULL,
	PRIMARY KEY (projection_name, projection_key));
CREATE TABLE read_sides (
	projection_name varchar(255), projection_key varchar(255), paused boolean NOT NULL, PRIMARY KEY (projection_name, projection_key));`

// newSides returns a journal with two shards. Its orderings 1 to 8 are the events a.1, b.1, c.1, d.1, a.2, b.2, c.2 and d.2.
// Shard 0 has b and d, and shard 1 has a and c. With four shards, d has the number 0, a has 1, b has 2 and c has 3.
func newSides(t *testing.T, pg *postgres.Server) oldJournal {
	t.Helper()
	j := newJournal(t, pg)
	j.exec(sideTables)
	j.tagged(1, "a", "b", "c", "d")
	j.tagged(2, "a", "b", "c", "d")
	return j
}

// tagged adds an event of each entity, in one of two shards.
func (j oldJournal) tagged(revision int, ids ...string) {
	j.t.Helper()
	for _, id := range ids {
		j.event(id, revision)
		j.exec(`INSERT INTO event_tag SELECT max(ordering), $1 FROM event_journal`, strconv.Itoa(readside.ShardOf(id, 2)))
	}
}

func (j oldJournal) offset(side, shard string, ordering int) {
	j.t.Helper()
	j.exec(`INSERT INTO read_side_offsets VALUES ($1, $2, $3, 'SEQ') ON CONFLICT (projection_name, projection_key) DO UPDATE SET current_offset = $3`,
		side, shard, strconv.Itoa(ordering))
}

// withShards imports the journal and returns the lines about read sides.
func (j oldJournal) withShards(srv *eventstoretest.Server, shards int, environ ...string) []string {
	j.t.Helper()
	code, out, log := runImport(j.t.Context(), append(environ, fmt.Sprint("COS_NUM_SHARDS=", shards)), "--journal", j.url, "--connect", srv.URL())
	require.Zero(j.t, code, log)
	return strings.Split(strings.TrimSpace(out), "\n")[3:]
}

// deliver resumes and runs a read side until it has handled all events. It returns them sorted, and the shards that were paused.
func deliver(t *testing.T, srv *eventstoretest.Server, id string, shards int) (events []string, paused []int) {
	t.Helper()
	client, got := srv.Client(t), make(chan string, 100)
	sides, err := readside.New(client, readside.Config{Service: "chiefofstate", Shards: shards, Sides: []readside.Side{{
		ID: id, Handler: func(_ context.Context, r *chiefpb.HandleReadSideRequest) error {
			got <- textOf(r.GetEvent())
			return nil
		},
	}}})
	require.NoError(t, err)
	list, err := sides.List(t.Context(), id)
	require.NoError(t, err)
	for number, shard := range list {
		if shard.GetState() == chiefpb.Shard_STATE_PAUSED {
			paused = append(paused, number)
			require.NoError(t, sides.Resume(t.Context(), id, number))
		}
	}
	// Each shard gets one more event, which comes last.
	last := "last " + uuid.NewString()
	data, err := proto.Marshal(&chiefpb.StoredEvent{Event: textAny(t, last), ResultingState: textAny(t, last), Format: 1})
	require.NoError(t, err)
	for n := range shards {
		_, err := client.AppendOne(t.Context(), fmt.Sprint("chiefofstate-", n), eventstore.Any, eventstore.EventData{Type: "last", Data: data})
		require.NoError(t, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- sides.Run(ctx) }()
	for missing := shards; missing > 0; {
		if text := <-got; text == last {
			missing--
		} else if !strings.HasPrefix(text, "last ") {
			events = append(events, text)
		}
	}
	cancel()
	require.NoError(t, <-done)
	slices.Sort(events)
	return events, paused
}

func requireDelivered(t *testing.T, srv *eventstoretest.Server, id string, shards int, want string, wantPaused ...int) {
	t.Helper()
	events, paused := deliver(t, srv, id, shards)
	require.Equal(t, want, strings.Join(events, " "), id)
	require.Equal(t, wantPaused, paused, id)
}

func sideLine(id string, behind, again int, paused string) string {
	return fmt.Sprintf("read side %q: events behind: %d, handled events to be redelivered: %d, paused shards: %s", id, behind, again, paused)
}

// A read side gets the events after its old offsets. Only a shard with entities of several old shards can get others again.
func testImportedOffsets(t *testing.T, pg *postgres.Server) {
	j := newSides(t, pg)
	j.offset("done", "0", 8)
	j.offset("done", "1", 7)
	j.offset("behind", "0", 6)
	j.offset("behind", "1", 3)
	j.offset("one-row", "1", 7)
	code, out, log := runImport(t.Context(), nil, "--journal", j.url, "--dry-run")
	require.Zero(t, code, log)
	require.Contains(t, out, "read side \"behind\": events behind: 3\nread side \"done\": events behind: 0\nread side \"one-row\": events behind: 4\n")
	for _, c := range []struct {
		shards                   int
		behind, oneRow           string
		behindAgain, oneRowAgain int
	}{
		{2, "a.2 c.2 d.2", "b.1 b.2 d.1 d.2", 0, 0},
		{4, "a.2 c.2 d.2", "b.1 b.2 d.1 d.2", 0, 0},
		{1, "a.2 b.2 c.2 d.2", "a.2 b.1 b.2 c.1 c.2 d.1 d.2", 1, 3},
	} {
		srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
		require.Equal(t, []string{
			sideLine("behind", 3, c.behindAgain, "none"), sideLine("done", 0, 0, "none"), sideLine("one-row", 4, c.oneRowAgain, "none"),
		}, j.withShards(srv, c.shards))
		requireDelivered(t, srv, "behind", c.shards, c.behind)
		requireDelivered(t, srv, "done", c.shards, "")
		requireDelivered(t, srv, "one-row", c.shards, c.oneRow)
	}
}

// The entities of a paused shard stay paused.
func testImportedPauses(t *testing.T, pg *postgres.Server) {
	j := newSides(t, pg)
	j.offset("some", "0", 8)
	j.offset("some", "1", 5)
	j.exec(`INSERT INTO read_sides VALUES ('some', '0', false), ('some', '1', true), ('all', '0', true), ('all', '1', true)`)
	for shards, paused := range map[int][]int{2: {1}, 8: {1, 3}} {
		srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
		require.Equal(t, []string{sideLine("all", 8, 0, "all"), sideLine("some", 1, 0, strings.Trim(fmt.Sprint(paused), "[]"))}, j.withShards(srv, shards))
		requireDelivered(t, srv, "some", shards, "c.2", paused...)
		requireDelivered(t, srv, "all", shards, "a.1 a.2 b.1 b.2 c.1 c.2 d.1 d.2", []int{0, 1, 2, 3, 4, 5, 6, 7}[:shards]...)
	}
}

// The second import replaces the offsets and the pauses of the first, which has another number of shards.
func testOffsetsInTwoSteps(t *testing.T, pg *postgres.Server) {
	j, srv := newSides(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	for _, side := range []string{"on", "back", "restarted"} {
		j.offset(side, "0", 8)
		j.offset(side, "1", 7)
	}
	j.offset("slow", "0", 8)
	j.exec(`INSERT INTO read_sides VALUES ('on', '0', true)`)
	j.exec(`SELECT nextval('event_journal_ordering_seq')`) // 9, for an event whose transaction ends after the first import
	j.tagged(3, "c")
	j.withShards(srv, 3)

	j.event("e", 1)
	j.exec(`UPDATE event_journal SET ordering = 9 WHERE persistence_id = 'e'; INSERT INTO event_tag VALUES (9, '1')`)
	j.tagged(3, "b", "d") // 12 and 13
	j.snapshot("a", 2, 2)
	j.offset("on", "0", 12)
	j.offset("on", "1", 9)
	j.offset("back", "0", 6)
	j.offset("back", "1", 10)
	j.exec(`DELETE FROM read_side_offsets WHERE projection_name = 'restarted'; UPDATE read_sides SET paused = false`)
	require.Contains(t, j.withShards(srv, 2), sideLine("on", 2, 1, "none"))
	requireDelivered(t, srv, "on", 2, "c.3 d.3 e.1") // e.1 is stored after c.3
	requireDelivered(t, srv, "back", 2, "b.3 d.2 d.3")
	requireDelivered(t, srv, "slow", 2, "a.1 a.2 b.3 c.1 c.2 c.3 d.3 e.1") // Chief of State has deleted the events of a
	requireDelivered(t, srv, "restarted", 2, "a.1 a.2 b.1 b.2 b.3 c.1 c.2 c.3 d.1 d.2 d.3 e.1")
}

// The import can be interrupted at each write for the read sides.
func testInterruptedReadSides(t *testing.T, pg *postgres.Server) {
	testenv.FullLaneOnly(t)
	j := newSides(t, pg)
	j.offset("mailer", "0", 6)
	j.offset("mailer", "1", 5)
	j.exec(`INSERT INTO read_sides VALUES ('mailer', '1', true)`)
	for writes := int32(1); ; writes++ {
		srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
		ctx, cancel := context.WithCancel(t.Context())
		var count atomic.Int32
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && bytes.Contains(f.Body, []byte("~readside")) && count.Add(1) == writes {
				cancel()
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		runImport(ctx, []string{"COS_NUM_SHARDS=2"}, "--journal", j.url, "--connect", srv.URL())
		cancel()
		remove()
		if count.Load() < writes {
			require.Greater(t, writes, int32(4), "there are writes for the number of shards, two checkpoints and the pauses")
			return
		}
		require.Equal(t, []string{sideLine("mailer", 2, 0, "1")}, j.withShards(srv, 2))
		requireDelivered(t, srv, "mailer", 2, "c.2 d.2", 1)
	}
}

// The import does not change a read side after chief has run it with events.
func testImportAfterReadSidesHaveRun(t *testing.T, pg *postgres.Server) {
	j, srv := newSides(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	j.offset("mailer", "0", 8)
	j.offset("mailer", "1", 5)
	// A start without events does not count.
	sides, err := readside.New(srv.Client(t), readside.Config{Service: "chiefofstate"})
	require.NoError(t, err)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, sides.Run(ended))
	j.withShards(srv, 2)
	require.Equal(t, []string{sideLine("mailer", 1, 0, "none")}, j.withShards(srv, 2))
	requireDelivered(t, srv, "mailer", 2, "c.2")

	j.tagged(3, "a")
	j.offset("mailer", "1", 9)
	j.offset("new", "0", 6)
	j.offset("new", "1", 7)
	j.exec(`INSERT INTO read_sides VALUES ('mailer', '0', true)`)
	const kept = "not imported: chief has already run its read sides"
	require.Contains(t, j.withShards(srv, 4)[1], kept, "the number of shards differs")
	lines := j.withShards(srv, 2)
	require.Contains(t, lines[0], kept)
	require.Equal(t, sideLine("new", 2, 0, "none"), lines[1])
	requireDelivered(t, srv, "mailer", 2, "a.3")
	requireDelivered(t, srv, "new", 2, "a.3 d.2")
}

func testUnusualReadSides(t *testing.T, pg *postgres.Server) {
	j, srv := newSides(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	j.exec(`DROP TABLE read_sides; UPDATE cos_migrations SET version_number = 5; INSERT INTO read_side_offsets VALUES ('mailer', '0', 'x', 'STR')`)
	code, _, log := runImport(t.Context(), nil, "--journal", j.url, "--connect", srv.URL())
	require.Equal(t, exitFailed, code)
	require.Contains(t, log, `read side "mailer", shard "0": the offset "x" is not a number`)
	require.Empty(t, stored(t, srv))

	j.offset("mailer", "0", 8)
	j.offset("mailer", "1", 7)
	j.offset("a\nb", "0", 8)
	j.exec(`DELETE FROM event_tag WHERE event_id = 8`) // Chief of State has sent this event to nobody
	require.Equal(t, []string{
		`read side "a\nb": events behind: 5, not imported: an ID must be ` + allowedIDs,
		sideLine("mailer", 1, 0, "none"),
		`read side "audit": the database has no offset for it, so it will receive all events`,
	}, j.withShards(srv, 2, "COS_READ_SIDE_ENABLED=true", "COS_READ_SIDE_CONFIG__HOST__audit=127.0.0.1", "COS_READ_SIDE_CONFIG__PORT__audit=1"))
	requireDelivered(t, srv, "mailer", 2, "d.2")
	requireDelivered(t, srv, "audit", 2, "a.1 a.2 b.1 b.2 c.1 c.2 d.1 d.2")
}
