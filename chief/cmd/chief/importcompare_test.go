package main

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

// change replaces an event and its state with a string.
func (j oldJournal) change(id string, revision int, event, state string) {
	j.t.Helper()
	data, err := proto.Marshal(&chiefpb.StoredEvent{Event: textAny(j.t, event), ResultingState: textAny(j.t, state), Meta: metaOf(id, revision)})
	require.NoError(j.t, err)
	j.exec(`UPDATE event_journal SET event_payload = $3 WHERE persistence_id = $1 AND sequence_number = $2`, id, revision, data)
}

// A journal that differs from the stored events is refused before any of its new events is stored.
func testOtherJournals(t *testing.T, pg *postgres.Server) {
	j, srv := newJournal(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	fill := func() {
		j.exec(`TRUNCATE event_journal, state_snapshot`)
		for revision := 1; revision <= 3; revision++ {
			j.event("ann", revision)
		}
		j.event("hole", 1)
		j.event("hole", 3)
	}
	fill()
	j.to(srv)
	// PostgreSQL cannot compare the id of this entity.
	_, err := srv.Client(t).AppendOne(t.Context(), "chiefofstate-\x00", eventstore.NoStream, eventstore.EventData{Type: "event"})
	require.NoError(t, err)
	all := stored(t, srv)
	for _, c := range []struct {
		id, want string
		change   func()
	}{
		{"ann", "revision 3 differs", func() { j.change("ann", 3, "ann.3", "other"); j.event("ann", 4) }},
		{"ann", "revision 2 differs", func() { j.change("ann", 2, "other", "ann.2") }},
		{"ann", "revision 2 differs", func() { j.change("ann", 2, "other", "other"); j.snapshot("ann", 3, 2) }},
		{"ann", "revision 3 differs", func() {
			j.snapshot("ann", 3, 4)
			j.exec(`UPDATE state_snapshot SET snapshot_payload = replace(encode(snapshot_payload, 'escape'), 'ann.3', 'other')::bytea`)
		}},
		{"hole", "revision 2 differs", func() { j.event("hole", 2) }},
		{"ann", "revision 3 was imported before, but this journal ends at 2", func() {
			j.exec(`DELETE FROM event_journal WHERE persistence_id = 'ann' AND sequence_number = 3`)
		}},
		{"ann", "the entity was imported before but is not in this journal", func() {
			j.exec(`DELETE FROM event_journal WHERE persistence_id = 'ann'`)
		}},
	} {
		fill()
		c.change()
		j.event("new", 1)
		code, out, log := runImport(t.Context(), []string{"LOG_LEVEL=off"}, "--journal", j.url, "--connect", srv.URL())
		require.Equal(t, exitFailed, code, c.want)
		require.Empty(t, out)
		require.Equal(t, "chief: "+conflictMessage("chiefofstate-"+c.id)+": "+c.want+"\nchief: nothing was stored: "+conflictAdvice+"\n", log)
		require.Equal(t, all, stored(t, srv))
	}
	j.to(srv, "--skip", "ann")
	require.Equal(t, append(all, "new.1@new:1"), stored(t, srv))
}

// A user who may not read $all can import entities, but no read sides.
func testImportWithoutAdministrator(t *testing.T, pg *postgres.Server) {
	j, srv := newJournal(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	require.NoError(t, srv.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "ann", FullName: "Ann", Password: "s3cret"}))
	target, err := url.Parse(srv.URL())
	require.NoError(t, err)
	target.User = url.UserPassword("ann", "s3cret")
	expect := func(wantCode int, want string) {
		t.Helper()
		code, _, log := runImport(t.Context(), nil, "--journal", j.url, "--connect", target.String())
		require.Equal(t, wantCode, code, log)
		require.Contains(t, log, want)
		require.Equal(t, []string{"7.1@7:1", "7.2@7:2"}, stored(t, srv))
	}
	j.event("7", 1)
	j.event("7", 2)
	expect(0, "no permission to read $all")
	j.event("1", 1)
	j.change("7", 1, "other", "other")
	expect(exitFailed, "revision 1 differs")
	j.exec(sideTables)
	j.offset("mailer", "0", 1)
	expect(exitFailed, "import the read sides: connect as a user with permission to read $all")
}

// A state that is larger than the limit of chief serve is stored, and the command names its entity.
func testLargeStates(t *testing.T, pg *postgres.Server) {
	j, srv := newJournal(t, pg), eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	j.event("small", 1)
	j.event("large", 1)
	j.change("large", 1, "grown", strings.Repeat("x", 2000))
	for _, args := range [][]string{{"--dry-run"}, {"--connect", srv.URL()}} {
		code, out, log := runImport(t.Context(), []string{"CHIEF_MAX_STATE_BYTES=2000"}, append(args, "--journal", j.url)...)
		require.Zero(t, code, log)
		require.Regexp(t, `deleted events: 0\nentity "large": a state with its event is 2\d\d\d bytes, but CHIEF_MAX_STATE_BYTES is 2000\n$`, out)
	}
	require.Equal(t, []string{"small.1@small:1", "grown@large:1"}, stored(t, srv))
}
