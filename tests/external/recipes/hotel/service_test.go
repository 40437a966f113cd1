package hotel

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// regularGuest is the guest whose reservations the saga confirms.
const regularGuest = "regular"

func newHotelSaga(ctx context.Context, client *eventstore.Client, rooms *eventsrc.View[any, Room]) (*saga.Saga, error) {
	return saga.New(ctx, client, saga.Config{Name: "hotel"},
		saga.On(rooms, rooms, func(c *saga.Step, e typed.Event[Reserved]) {
			if e.Value.Guest == regularGuest {
				c.Update(rooms, e.StreamKey(), func(Room) []any { return []any{Confirmed(e.Value)} })
			}
		}))
}

// replyWithError stands for the function of reference/errors.md.
func replyWithError(w http.ResponseWriter, err error) {
	status := http.StatusInternalServerError
	if errors.Is(err, context.DeadlineExceeded) {
		status = http.StatusServiceUnavailable
	}
	http.Error(w, err.Error(), status)
}

// codeOfThePage returns the first block of code in how-to/read-models.md that contains text.
func codeOfThePage(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/how-to/read-models.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```[a-z]+\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	i := slices.IndexFunc(blocks, func(block []string) bool { return strings.Contains(block[1], text) })
	require.GreaterOrEqual(t, i, 0, "the page has no code with %q", text)
	return blocks[i][1]
}

func TestTwoReadModelsAndASagaNeedAtMost33Lines(t *testing.T) {
	code := strings.ReplaceAll(codeOfThePage(t, "func runService"), "\n\n", "\n")
	require.LessOrEqual(t, strings.Count(code, "\n"), 33)
}

// servers are an event store and a database for one test.
type servers struct {
	eventstoreURL, databaseURL string

	client *eventstore.Client
	pool   *pgxpool.Pool // of the superuser
}

func newServers(t *testing.T) servers {
	t.Helper()
	databaseURL := postgres.Run(t).URL("postgres")
	pool, err := pgxpool.New(t.Context(), databaseURL)
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	return servers{eventstoreURL: srv.URL(), databaseURL: databaseURL, client: srv.Client(t), pool: pool}
}

func (s servers) open(t *testing.T, model *pgxstore.Model) *pgxstore.Build {
	t.Helper()
	build, err := model.Open(t.Context(), s.client, s.pool, listener.Config{})
	require.NoError(t, err)
	return build
}

// requireNoLease fails if a listener of the service has kept its lease.
func (s servers) requireNoLease(t *testing.T) {
	t.Helper()
	rows, _ := s.pool.Query(t.Context(), "SELECT schema FROM read_models") // CollectRows returns the error
	schemas, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	require.Len(t, schemas, 2)

	for _, schema := range schemas {
		var leases int
		require.NoError(t, s.pool.QueryRow(t.Context(), "SELECT count(*) FROM "+schema+"._checkpoints WHERE expires > 0").Scan(&leases))
		require.Zero(t, leases, schema)
	}
}

// instance is a running copy of the service.
type instance struct {
	url  string
	stop func() error // returns the result of the service
}

// startInstance calls serve, and waits until the service is ready.
func startInstance(t *testing.T, serve func(context.Context, net.Listener) error) instance {
	t.Helper()
	port, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	ended := make(chan error, 1)
	go func() { ended <- serve(ctx, port) }()

	service := instance{url: "http://" + port.Addr().String(), stop: func() error {
		cancel()
		return <-ended
	}}
	isReady := func() bool { return service.ask(ctx, http.MethodGet, "/ready", "").status == http.StatusOK }
	require.Eventually(t, isReady, time.Minute, 10*time.Millisecond)
	return service
}

// reply is the response to a request. It is zero if the request has failed.
type reply struct {
	status      int
	token, body string
}

func (i instance) ask(ctx context.Context, method, path, token string) reply {
	request, err := http.NewRequestWithContext(ctx, method, i.url+path, http.NoBody)
	if err != nil {
		return reply{}
	}
	request.Close = true // a connection that was opened but never used would delay the shutdown
	request.Header.Set("Write-Token", token)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return reply{}
	}
	defer func() { _ = response.Body.Close() }()

	body, err := io.ReadAll(response.Body)
	if err != nil {
		return reply{}
	}
	return reply{status: response.StatusCode, token: response.Header.Get("Write-Token"), body: string(body)}
}

// The role of the service has the permissions of the page, and may create nothing.
func TestTheServiceReadsItsWritesAndReleasesItsLeases(t *testing.T) {
	s := newServers(t)
	_, err := s.pool.Exec(t.Context(), "CREATE ROLE hotel LOGIN;"+codeOfThePage(t, "ALTER DEFAULT"))
	require.NoError(t, err)
	s.open(t, calendarModel)
	guests := s.open(t, guestsModel)

	t.Setenv("EVENTSTORE_URL", s.eventstoreURL)
	t.Setenv("DATABASE_URL", s.databaseURL+"&user=hotel&connect_timeout=5&pool_max_conns=8")
	first, second := startInstance(t, run), startInstance(t, run)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	require.JSONEq(t, `[]`, second.ask(ctx, http.MethodGet, "/rooms/7/nights", "").body)
	written := first.ask(ctx, http.MethodPost, "/rooms/7/nights/2027-03-01?guest=ann", "")
	require.Equal(t, reply{status: http.StatusOK, token: "room-7.0"}, written)
	require.JSONEq(t, `[{"Night":"2027-03-01","Guest":"ann","Confirmed":false}]`,
		second.ask(ctx, http.MethodGet, "/rooms/7/nights", written.token).body)

	require.Equal(t, http.StatusConflict, second.ask(ctx, http.MethodPost, "/rooms/7/nights/2027-03-01?guest=bob", "").status)
	require.Equal(t, http.StatusBadRequest, second.ask(ctx, http.MethodGet, "/rooms/7/nights", "nonsense").status)
	require.Equal(t, http.StatusOK, second.ask(ctx, http.MethodGet, "/live", "").status)

	require.Equal(t, http.StatusOK, first.ask(ctx, http.MethodPost, "/rooms/8/nights/2027-03-01?guest="+regularGuest, "").status)
	confirmed := eventsrc.Token{Stream: "room-8", Sequence: 1}
	var stays int
	require.NoError(t, guests.After(confirmed).QueryRow(ctx, "SELECT stays FROM guests").Scan(&stays))
	require.Equal(t, 1, stays)

	require.NoError(t, first.stop())
	require.NoError(t, second.stop())
	s.requireNoLease(t)
}

func TestTheServiceStopsAlthoughARequestHangs(t *testing.T) {
	testenv.FullLaneOnly(t) // it waits for the deadline of the shutdown
	t.Parallel()
	s := newServers(t)
	hangs := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hang", func(http.ResponseWriter, *http.Request) {
		close(hangs)
		<-t.Context().Done()
	})
	service := startInstance(t, func(ctx context.Context, port net.Listener) error {
		return runService(ctx, s.client, s.pool, mux, port)
	})
	answered := make(chan reply, 1)
	go func() { answered <- service.ask(t.Context(), http.MethodGet, "/hang", "") }()
	<-hangs

	require.ErrorIs(t, service.stop(), context.DeadlineExceeded)
	require.Zero(t, <-answered)
	s.requireNoLease(t)
}
