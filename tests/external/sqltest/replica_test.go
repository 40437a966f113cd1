package sqltest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The tests of deployments start this test program again with this environment variable, which holds a replica as JSON.
const replicaVariable = "SQLTEST_REPLICA"

// replica is a process of a service that is set up as docs/how-to/own-tables.md says. It prints its URL.
type replica struct {
	Target, Source string
	Version        version
	LeaseTTL       time.Duration
	PodName        string   // if set, it reclaims its lease
	IsAlwaysReady  bool     // the planted bug
	Removal        []string // if set, the process executes these lines of the page instead, and waits to be killed
}

// version selects one of the schemas.
type version int

func (v version) name() string { return fmt.Sprint("calendar-v", v) }

// schemas has the statements of each version. The nth event of the type goodEvent has the amount n, and totals returns
// the number of these events and their sum. Neither version is idempotent.
var schemas = map[version]struct{ create, apply, totals string }{
	1: {
		create: `CREATE TABLE IF NOT EXISTS nights_v1 (room text PRIMARY KEY, events bigint, total bigint)`,
		apply: `INSERT INTO nights_v1 AS n VALUES ($1, 1, $2)
			ON CONFLICT (room) DO UPDATE SET events = n.events + 1, total = n.total + $2`,
		totals: `SELECT coalesce(sum(events), 0), coalesce(sum(total), 0) FROM nights_v1`,
	},
	2: {
		create: `CREATE TABLE IF NOT EXISTS nights_v2 (room text, amount bigint)`,
		apply:  `INSERT INTO nights_v2 VALUES ($1, $2)`,
		totals: `SELECT count(*), coalesce(sum(amount), 0) FROM nights_v2`,
	},
}

// The handler of an event of this type waits, in its transaction, while the test holds the advisory lock of the version.
const gateEvent = "gate"

func (r replica) handle(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
	switch e.Event.Type {
	case gateEvent:
		_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock_shared($1)`, int64(r.Version))
		return err
	case goodEvent:
		amount, err := strconv.Atoi(string(e.Event.Data))
		tx.Queue(schemas[r.Version].apply, e.StreamKey(), amount)
		return err
	}
	return errors.New("a bad event")
}

func replicaMain() {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(3)
	}()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	var r replica
	err := json.Unmarshal([]byte(os.Getenv(replicaVariable)), &r)
	if err == nil {
		err = r.run(ctx)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "the replica has ended:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func (r replica) run(ctx context.Context) error {
	client, err := eventstore.Connect(ctx, r.Target)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	if r.Removal != nil {
		return r.remove(ctx, client)
	}
	pool, err := pgxpool.New(ctx, r.Source)
	if err != nil {
		return err
	}
	defer pool.Close()
	l, err := r.newListener(ctx, client, pool)
	if err != nil {
		return err
	}
	port, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	web := &http.Server{Handler: r.newHandler(l, pool), ReadTimeout: hangTimeout}
	go func() { _ = web.Serve(port) }()
	fmt.Println("http://" + port.Addr().String())
	return l.Run(ctx)
}

func (r replica) newListener(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool) (*listener.Listener, error) {
	if _, err := pool.Exec(ctx, `SELECT pg_advisory_xact_lock(0); `+schemas[r.Version].create); err != nil {
		return nil, err
	}
	if err := pgxstore.CreateTable(ctx, pool, "checkpoints"); err != nil {
		return nil, err
	}
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return nil, err
	}
	cfg := listener.Config{
		Name: r.Version.name(), Stream: eventstore.AllStreams, Where: eventstore.Category("room"),
		OnFailure: listener.RetryThenHold(1), Report: true,
		Owner: strconv.Itoa(os.Getpid()), LeaseTTL: r.LeaseTTL, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
	if r.PodName != "" {
		_ = os.Setenv("POD_NAME", r.PodName)
		cfg.Owner = os.Getenv("POD_NAME")
		cfg.ReclaimLease = cfg.Owner != ""
	}
	return listener.NewTx(client, cfg, store, r.handle)
}

// newHandler serves the probes and the totals. The parameter timeout shortens the time that a request may take.
func (r replica) newHandler(l *listener.Listener, pool *pgxpool.Pool) http.Handler {
	mux := http.NewServeMux()
	if r.IsAlwaysReady {
		mux.HandleFunc("GET /ready", func(http.ResponseWriter, *http.Request) {})
	} else {
		mux.Handle("GET /ready", listener.ReadyHandler(l))
	}
	mux.HandleFunc("GET /totals", func(w http.ResponseWriter, request *http.Request) {
		var events, total int64
		if err := pool.QueryRow(request.Context(), schemas[r.Version].totals).Scan(&events, &total); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = fmt.Fprintln(w, events, total)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		timeout, err := time.ParseDuration(request.FormValue("timeout"))
		if err != nil {
			timeout = hangTimeout
		}
		ctx, cancel := context.WithTimeout(request.Context(), timeout)
		defer cancel()
		mux.ServeHTTP(w, request.WithContext(ctx))
	})
}

// deleteCommand begins the lines of a removal that are not SQL.
const deleteCommand = "eventstore streams delete "

func (r replica) remove(ctx context.Context, client *eventstore.Client) error {
	conn, err := pgx.Connect(ctx, r.Source)
	if err != nil {
		return err
	}
	for _, line := range r.Removal {
		args, isCommand := strings.CutPrefix(line, deleteCommand)
		if isCommand {
			_, err = client.Delete(ctx, strings.Fields(args)[0], eventstore.Any)
		} else {
			_, err = conn.Exec(ctx, line)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", line, err)
		}
	}
	fmt.Println("done")
	<-ctx.Done()
	return conn.Close(context.WithoutCancel(ctx))
}
