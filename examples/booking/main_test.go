package main

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func bubble(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		dialect := server.Dialect261()
		dialect.TLS = false
		test(t, eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: dialect, Projections: true}), eventstoretest.InMemory(), eventstoretest.NoAuth()))
	})
}

// start starts a process of the hotel, with its calendar in source.
func start(t *testing.T, srv *eventstoretest.Server, source string, sendMail func(guest, text string) error) (h *hotel, stop func()) {
	t.Helper()
	db, err := openDatabase(source)
	require.NoError(t, err)
	client, err := eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	h, err = newHotel(t.Context(), client, db, sendMail)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- h.run(ctx) }()
	synctest.Wait()
	return h, func() {
		cancel()
		require.NoError(t, errors.Join(<-ended, db.Close(), client.Close()))
	}
}

func noMail(string, string) error { return nil }

// do executes commands that must succeed, and returns the last answer.
func do(t *testing.T, h *hotel, lines ...string) (answer string) {
	t.Helper()
	for _, line := range lines {
		var err error
		answer, err = h.execute(t.Context(), uuid.NewString(), line)
		require.NoError(t, err, line)
	}
	return answer
}

func refused(t *testing.T, h *hotel, line string, want error) {
	t.Helper()
	_, err := h.execute(t.Context(), uuid.NewString(), line)
	require.ErrorIs(t, err, want)
}

func TestTwoProcessesShareNamesAndNights(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		one, stopOne := start(t, srv, ":memory:", noMail)
		defer stopOne()
		two, stopTwo := start(t, srv, ":memory:", noMail)
		defer stopTwo()
		do(t, one, "add blue", "add red")
		refused(t, two, "add blue", errTaken)
		for _, line := range []string{"add gr\xfcn", "reserve red 2027-03-01 j\xf6rg"} {
			_, err := two.execute(t.Context(), uuid.NewString(), line)
			require.ErrorContains(t, err, "not valid UTF-8")
		}
		refused(t, two, "rename red blue", errTaken)
		require.Equal(t, "2027-03-01 ann reserved", do(t, two, "reserve blue 2027-03-01 ann", "rename blue green", "show green"))
		refused(t, one, "reserve green 2027-03-01 bob", errReserved)
		refused(t, one, "confirm green 2027-03-01 bob", errNoReservation)
		refused(t, one, "show blue", errUnknown)
	})
}

func TestShowWaitsForACalendarThatIsBehind(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		h, stop := start(t, srv, ":memory:", noMail)
		defer stop()
		do(t, h, "add blue", "reserve blue 2027-03-01 ann")
		db, err := openDatabase(":memory:")
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		behind, err := newHotel(t.Context(), h.client, db, noMail) // its listener does not run
		require.NoError(t, err)
		refused(t, behind, "show blue", context.DeadlineExceeded)
	})
}

func TestARequestCanBeRepeated(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		h, stop := start(t, srv, ":memory:", noMail)
		defer stop()
		for _, line := range []string{"add blue", "rename blue red", "reserve red 2027-03-01 ann"} {
			for range 2 {
				_, err := h.execute(t.Context(), "request "+line, line)
				require.NoError(t, err, line)
			}
		}
	})
}

func TestAReservationIsReleasedAcrossARestart(t *testing.T) {
	for name, downtime := range map[string]time.Duration{"short": time.Minute, "longer than the reservation": holdTime} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
				source := "file:" + filepath.Join(t.TempDir(), "calendar.db") + "?_pragma=synchronous(off)"
				h, stop := start(t, srv, source, noMail)
				do(t, h, "add blue", "reserve blue 2027-03-01 ann", "reserve blue 2027-03-02 bob", "confirm blue 2027-03-02 bob")
				stop()
				time.Sleep(downtime)
				h, stop = start(t, srv, source, noMail)
				defer stop()
				if downtime < holdTime {
					time.Sleep(holdTime - downtime - time.Second)
					require.Contains(t, do(t, h, "show blue"), "ann reserved")
					time.Sleep(time.Second)
				}
				refused(t, h, "confirm blue 2027-03-01 ann", errNoReservation)
				time.Sleep(releaseInterval + time.Second)
				require.Equal(t, "2027-03-02 bob confirmed", do(t, h, "show blue"))
			})
		})
	}
}

func TestTheWorkerSendsAMailAndNamesItsCause(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		var attempts atomic.Int64
		h, stop := start(t, srv, ":memory:", func(string, string) error {
			if attempts.Add(1) == 1 {
				return errors.New("the mail server is away")
			}
			return nil
		})
		defer stop()
		do(t, h, "add blue", "reserve blue 2027-03-01 ann", "confirm blue 2027-03-01 ann")
		time.Sleep(time.Minute)
		require.EqualValues(t, 2, attempts.Load())
		page, err := h.client.ReadPage(t.Context(), "$ce-room", eventstore.At(1), 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 2)
		confirmed, notified := page.Events[0], page.Events[1]
		require.Contains(t, string(confirmed.Event.Metadata), `"via":"terminal"`)
		var cause string
		_, err = typed.Metadata(notified, typed.KeyCausation, &cause)
		require.NoError(t, err)
		require.Equal(t, confirmed.Event.ID.String(), cause)
	})
}

// Only this test uses real time, because the program opens a port. It waits for no timer.
func TestProgram(t *testing.T) {
	current := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: server.Dialect261(), Projections: true}), eventstoretest.NoAuth())
	like251 := server.Dialect261()
	like251.NoAppendRecords = true
	older := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: like251, Projections: true}), eventstoretest.NoAuth())
	for _, args := range [][]string{nil, {"-connect", current.GRPCURL()}, {"-connect", older.GRPCURL()}} {
		var out strings.Builder
		require.NoError(t, run(t.Context(), args, strings.NewReader("add red\nrename red blue\nreserve blue 2027-03-01 ann\nshow blue\nshow red\n"), &out), args)
		require.Equal(t, usage+"\nadded\nrenamed\nreserved\n2027-03-01 ann reserved\nerror: no room has this name\n", out.String(), args)
	}
}
