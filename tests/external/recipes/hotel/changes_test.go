package hotel

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// withSample returns servers whose event store has four events.
func withSample(t *testing.T) servers {
	t.Helper()
	s := newServers(t)
	for stream, events := range map[string][]any{
		"room-7": {Reserved{Night: "2027-03-01", Guest: "ann"}, Confirmed{Night: "2027-03-01", Guest: "ann"}},
		"room-8": {Reserved{Night: "2027-03-01", Guest: "bob"}, Released{Night: "2027-03-01"}},
	} {
		_, err := s.client.Append(t.Context(), stream, eventstore.NoStream, roomEvents.Encode(events...))
		require.NoError(t, err)
	}
	return s
}

// keepRunning runs listeners until the test ends. It returns a context for queries, which ends a test that hangs.
func keepRunning(t *testing.T, listeners ...*listener.Listener) context.Context {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error, 1)
	go func() { ended <- listener.RunAll(ctx, listeners...) }()
	t.Cleanup(func() {
		stop()
		require.NoError(t, <-ended)
	})
	return ctx
}

func TestAQueryJoinsTwoModels(t *testing.T) {
	s := withSample(t)
	calendar, guests := s.open(t, calendarModel), s.open(t, guestsModel)
	ctx := keepRunning(t, calendar.Listener, guests.Listener)

	const query = "SELECT stays FROM nights JOIN guests ON name = guest WHERE room = $1 AND night = $2"
	var stays int
	err := calendar.Join(guests).QueryRow(ctx, query, "7", "2027-03-01").Scan(&stays)
	require.NoError(t, err)
	require.Equal(t, 1, stays)

	require.ErrorIs(t, calendar.Join(guests).QueryRow(ctx, query, "8", "2027-03-01").Scan(&stays), pgx.ErrNoRows)
}

// The second release keeps these parts of the first.
var (
	RoomEvents  = roomEvents
	OnReserved  = onReserved
	OnConfirmed = onConfirmed
	OnReleased  = onReleased
)

// RequireSecondRelease runs a model beside that of the first release, and expects the sample in its table releases.
func RequireSecondRelease(t *testing.T, next *pgxstore.Model) {
	t.Helper()
	s := withSample(t)
	old, calendar := s.open(t, calendarModel), s.open(t, next)
	ctx := keepRunning(t, old.Listener, calendar.Listener)
	var room string
	require.NoError(t, calendar.QueryRow(ctx, "SELECT room FROM releases").Scan(&room))
	require.Equal(t, "8", room)
	require.Equal(t, old.Listener.Name(), s.open(t, calendarModel).Listener.Name(), "a rollback finds its build")
}

func TestAHigherVersionGivesANewBuildAndTheOldOneCanBeDropped(t *testing.T) {
	s := withSample(t)
	old := s.open(t, calendarModel).Listener.Name()
	_, err := s.pool.Exec(t.Context(), "UPDATE read_models SET used = now() - interval '2 hours'")
	require.NoError(t, err)

	next := pgxstore.NewModel("calendar", 2, calendarTables).From(roomEvents, "room").
		On(onReserved).On(onConfirmed).On(onReleased)

	calendar := s.open(t, next)
	ctx := keepRunning(t, calendar.Listener)
	dropped, err := calendar.DropUnused(ctx, time.Hour) // the names of the dropped schemas
	require.NoError(t, err)
	require.Equal(t, []string{old}, dropped)
}

var nights = listener.Rows[*pgxstore.Tx]{
	Read: func(ctx context.Context, tx *pgxstore.Tx, stream string) (text string, err error) {
		const query = "SELECT coalesce(jsonb_agg(n ORDER BY night), '[]')::text FROM nights n WHERE room = $1"
		err = tx.QueryRow(ctx, query, strings.TrimPrefix(stream, "room-")).Scan(&text)
		return text, err
	},
	Delete: func(_ context.Context, tx *pgxstore.Tx, stream string) error {
		tx.Queue("DELETE FROM nights WHERE room = $1", strings.TrimPrefix(stream, "room-"))
		return nil
	},
}

func findWrongRooms(ctx context.Context, calendar *pgxstore.Build) (streams []string, _ error) {
	for difference, err := range listener.Verify(ctx, calendar.Listener, nights) {
		switch {
		case err == nil:
			fmt.Printf("%s has %s, but should have %s\n", difference.Stream, difference.Stored, difference.Rebuilt)
			streams = append(streams, difference.Stream)
		case difference.Stream != "": // Verify continues with the next stream
			fmt.Println("not checked:", err)
		default:
			return nil, err
		}
	}
	return streams, nil
}

func TestVerifyFindsAWrongRowAndRepairCorrectsIt(t *testing.T) {
	s := withSample(t)
	calendar := s.open(t, calendarModel)
	ctx := keepRunning(t, calendar.Listener)
	require.NoError(t, calendar.Listener.CatchUp(ctx))
	_, err := s.pool.Exec(ctx, "UPDATE "+calendar.Listener.Name()+".nights SET guest = 'nobody'")
	require.NoError(t, err)

	streams, err := findWrongRooms(ctx, calendar)
	require.NoError(t, err)
	require.Equal(t, []string{"room-7"}, streams)

	err = listener.Repair(ctx, calendar.Listener, nights, streams...)
	require.NoError(t, err)
	repaired, err := nightsOf(ctx, calendar, "7")
	require.NoError(t, err)
	require.Equal(t, []Night{{Night: "2027-03-01", Guest: "ann", Confirmed: true}}, repaired)
}
