package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// bubble runs a test in virtual time, which stands still while a goroutine waits for PostgreSQL.
func bubble(t *testing.T, test func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool)) {
	t.Helper()
	t.Parallel()
	database := postgres.Run(t).URL("postgres")
	synctest.Test(t, func(t *testing.T) {
		pool, err := pgxpool.New(t.Context(), database)
		require.NoError(t, err)
		defer pool.Close()
		test(t, eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.InMemory()).Client(t), pool)
	})
}

// start starts a replica of the hotel.
func start(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool, sendMail func(guest, text string) error) (h *hotel, stop func()) {
	t.Helper()
	h, err := newHotel(t.Context(), client, pool, sendMail)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- h.run(ctx) }()
	synctest.Wait()
	return h, func() {
		cancel()
		require.NoError(t, <-ended)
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

func TestTwoReplicasShareNamesAndNights(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		one, stopOne := start(t, client, pool, noMail)
		defer stopOne()
		two, stopTwo := start(t, client, pool, noMail)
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

func TestAReplicaIsReadyOnceTheCalendarHasCaughtUp(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		h, err := newHotel(t.Context(), client, pool, noMail)
		require.NoError(t, err)
		do(t, h, "add blue", "add red")
		red, err := h.names.find(t.Context(), "red")
		require.NoError(t, err)
		_, err = client.Append(t.Context(), "room-"+red, eventstore.NoStream, roomEvents.Encode(Confirmed{Night: "never reserved"}))
		require.NoError(t, err)
		refused(t, h, "reserve blue 2027-03-01 ann", context.DeadlineExceeded) // it is stored, but no listener runs
		ready := listener.ReadyHandler(h.calendar.Listener)
		require.HTTPError(t, ready.ServeHTTP, "GET", "/ready", nil)
		refused(t, h, "show blue", context.DeadlineExceeded)

		_, stop := start(t, client, pool, noMail)
		time.Sleep(time.Minute)
		require.HTTPSuccess(t, ready.ServeHTTP, "GET", "/ready", nil, "although the red room is held")
		require.Equal(t, "2027-03-01 ann reserved", do(t, h, "show blue"))
		refused(t, h, "show red", listener.ErrHeld)
		stop()
		require.NoError(t, client.Close())
		require.HTTPSuccess(t, ready.ServeHTTP, "GET", "/ready", nil, "although the events cannot be read")
	})
}

func TestANameWithNULDoesNotStopTheCalendar(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		h, stop := start(t, client, pool, noMail)
		defer stop()
		require.Equal(t, "2027-03-01 a\uFFFD reserved", do(t, h, "add red", "reserve red 2027-03-01 a\x00", "show red"))
	})
}

func TestARequestCanBeRepeated(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		h, stop := start(t, client, pool, noMail)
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
			bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
				h, stop := start(t, client, pool, noMail)
				do(t, h, "add blue", "reserve blue 2027-03-01 ann", "reserve blue 2027-03-02 bob", "confirm blue 2027-03-02 bob")
				stop()
				time.Sleep(downtime)
				h, stop = start(t, client, pool, noMail)
				defer stop()
				if downtime < holdTime {
					time.Sleep(holdTime - downtime - time.Second)
					require.Contains(t, do(t, h, "show blue"), "ann reserved")
					time.Sleep(time.Second)
				}
				refused(t, h, "confirm blue 2027-03-01 ann", errNoReservation)
				time.Sleep(time.Second)
				require.Equal(t, "2027-03-02 bob confirmed", do(t, h, "show blue"))
			})
		})
	}
}

func TestEachReservationOfARoomIsReleasedAtItsOwnTime(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		h, stop := start(t, client, pool, noMail)
		defer stop()
		do(t, h, "add blue", "reserve blue 2027-03-01 ann", "reserve blue 2027-03-03 cat")
		time.Sleep(time.Minute)
		do(t, h, "reserve blue 2027-03-02 bob")

		time.Sleep(holdTime - time.Second)
		require.Equal(t, "2027-03-02 bob reserved", do(t, h, "show blue"))

		time.Sleep(2 * time.Second)
		require.Equal(t, "all nights are free", do(t, h, "show blue"))
	})
}

func TestTheSagaSendsAMailAndNamesItsCause(t *testing.T) {
	bubble(t, func(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool) {
		var attempts atomic.Int64
		h, stop := start(t, client, pool, func(string, string) error {
			if attempts.Add(1) == 1 {
				return errors.New("the mail server is away")
			}
			return nil
		})
		defer stop()
		do(t, h, "add blue", "reserve blue 2027-03-01 ann", "confirm blue 2027-03-01 ann")
		time.Sleep(time.Minute)
		require.EqualValues(t, 2, attempts.Load())
		page, err := client.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 100, eventstore.Category("room"))
		require.NoError(t, err)
		require.Len(t, page.Events, 3)
		confirmed, notified := page.Events[1], page.Events[2]
		require.Contains(t, string(confirmed.Event.Metadata), `"via":"http"`)
		var cause string
		_, err = typed.Metadata(notified, typed.KeyCausation, &cause)
		require.NoError(t, err)
		require.Equal(t, confirmed.Event.ID.String(), cause)
	})
}

// Only this test uses real time, because the program opens a port.
func TestProgram(t *testing.T) {
	t.Parallel()
	like251 := server.Dialect261()
	like251.NoAppendRecords = true
	srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: like251}), eventstoretest.NoAuth())
	database := postgres.Run(t).URL("postgres")
	args := []string{"-connect", srv.GRPCURL(), "-database", database, "-listen", "127.0.0.1:0"}
	ctx, stop := context.WithCancel(t.Context())
	urls, ended := make(chan string, 1), make(chan error, 1)
	go func() {
		ended <- run(ctx, args, func(url string) { urls <- url })
		close(urls)
	}()
	url := <-urls
	defer func() {
		stop()
		require.NoError(t, <-ended)
	}()
	send := func(line string) string {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(line))
		require.NoError(t, err)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		answer, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return string(answer)
	}
	require.Equal(t, "added\nrenamed\nreserved\n", send("add red")+send("rename red blue")+send("reserve blue 2027-03-01 ann"))
	require.Equal(t, "error: no room has this name\n", send("show red"))
	require.Equal(t, "2027-03-01 ann reserved\n", send("show blue"))
	for _, probe := range []string{"/live", "/ready"} {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+probe, http.NoBody)
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			response, err := http.DefaultClient.Do(request)
			return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
		}, time.Minute, 10*time.Millisecond)
	}

	succeeds := func(job ...string) { // on a busy machine, a stream can need more than its second
		require.EventuallyWithT(t, func(t *assert.CollectT) { require.NoError(t, run(ctx, append(args, job...), nil)) }, time.Minute, 10*time.Millisecond)
	}
	succeeds("-verify")
	pool, err := pgxpool.New(ctx, database)
	require.NoError(t, err)
	defer pool.Close()
	var schema, room string
	require.NoError(t, pool.QueryRow(ctx, "SELECT schema FROM read_models").Scan(&schema))
	require.NoError(t, pool.QueryRow(ctx, "UPDATE "+schema+".nights SET guest = 'bob' RETURNING room").Scan(&room))
	require.ErrorContains(t, run(ctx, append(args, "-verify"), nil), "wrong or were not checked: 1;")
	succeeds("-repair", "room-"+room)
	require.Equal(t, "2027-03-01 ann reserved\n", send("show blue"))
}
