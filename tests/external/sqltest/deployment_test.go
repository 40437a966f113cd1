package sqltest

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
)

// deployment plays Kubernetes and the users of a service. It probes each pod, and queries those that are ready.
type deployment struct {
	t        *testing.T
	client   *eventstore.Client
	db       *sql.DB
	template replica
	pods     []*pod

	writing sync.Mutex   // keeps the amounts in order
	written atomic.Int64 // the number of good events whose append has returned
	fault   atomic.Pointer[error]
}

// pod is a running replica.
type pod struct {
	*kills.Process
	version     version
	url         string
	mustHave    int64 // the events that were written before it started
	stopTraffic func()
	rounds      atomic.Int64 // the probes that have returned, with the query that follows a successful one
	isReady     atomic.Bool
	seen        atomic.Int64 // the number of events in its last answer
}

func newDeployment(t *testing.T, template replica) *deployment {
	t.Helper()
	database := postgres(t)
	srv := eventstoretest.Run(t, eventstoretest.Dev())
	template.Target, template.Source = srv.URL(), database.source
	d := &deployment{t: t, client: srv.Client(t), db: database.open(t), template: template}
	t.Cleanup(func() {
		for len(d.pods) > 0 {
			d.end(d.pods[0], syscall.SIGKILL)
		}
	})
	return d
}

// fail records the first fault.
func (d *deployment) fail(err error) { d.fault.CompareAndSwap(nil, &err) }

func (d *deployment) err() error {
	if err := d.fault.Load(); err != nil {
		return *err
	}
	return nil
}

// await waits until a condition holds.
func (d *deployment) await(what string, holds func() bool) {
	d.t.Helper()
	for end := time.Now().Add(hangTimeout); !holds(); time.Sleep(10 * time.Millisecond) {
		require.True(d.t, time.Now().Before(end), "still waiting for %s; the first fault is %v", what, d.err())
	}
}

// write appends n good events to one of several rooms.
func (d *deployment) write(n int64) {
	d.writing.Lock()
	defer d.writing.Unlock()
	before := d.written.Load()
	var events []eventstore.EventData
	for i := range n {
		events = append(events, eventstore.JSONEvent(goodEvent, before+i+1))
	}
	if _, err := d.client.Append(context.Background(), fmt.Sprint("room-", before%7), eventstore.Any, events); err != nil {
		d.fail(err)
	}
	d.written.Add(n)
}

// writeSpecial appends an event of a type that does not count, to a room of its own.
func (d *deployment) writeSpecial(eventType string) {
	_, err := d.client.AppendOne(d.t.Context(), "room-"+eventType, eventstore.Any, eventstore.EventData{Type: eventType})
	require.NoError(d.t, err)
}

// repeat calls do again and again, until stop is called.
func (d *deployment) repeat(do func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for pause.For(ctx, 20*time.Millisecond) == nil {
			do(ctx)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// spawn starts a process, and returns the first line that it prints.
func (d *deployment) spawn(r replica) (*kills.Process, string) {
	d.t.Helper()
	settings, err := json.Marshal(r)
	require.NoError(d.t, err)
	p := kills.Start(d.t, context.WithoutCancel(d.t.Context()), replicaVariable+"="+string(settings))
	if !p.Lines.Scan() {
		err := p.Wait()
		d.t.Fatalf("a process has ended at its start: %v\n%s", err, &p.Stderr)
	}
	return p, p.Lines.Text()
}

func (d *deployment) start(v version) *pod {
	d.t.Helper()
	r := d.template
	r.Version = v
	p := &pod{version: v, mustHave: d.written.Load()}
	p.Process, p.url = d.spawn(r)
	p.stopTraffic = d.repeat(func(ctx context.Context) {
		err := p.visit(ctx)
		if err != nil && ctx.Err() == nil {
			d.fail(fmt.Errorf("version %d: %w", v, err))
		}
		p.rounds.Add(1)
	})
	d.pods = append(d.pods, p)
	return p
}

func (d *deployment) startReady(v version) *pod {
	d.t.Helper()
	p := d.start(v)
	d.await("a pod to become ready", p.isReady.Load)
	return p
}

// end ends a pod with SIGKILL or SIGTERM.
func (d *deployment) end(p *pod, signal syscall.Signal) {
	d.pods = slices.DeleteFunc(d.pods, func(other *pod) bool { return other == p })
	p.stopTraffic()
	_ = p.Process.Process.Signal(signal) // if the process has ended, Wait says how
	err := p.Wait()
	isAsAsked := !p.ProcessState.Exited()
	if signal == syscall.SIGTERM {
		isAsAsked = err == nil
	}
	if !isAsAsked {
		d.t.Errorf("a pod that got the signal %q has ended with: %v", signal, p.ProcessState)
	}
	if d.t.Failed() {
		log := p.Stderr.String()
		d.t.Logf("the log of a pod of version %d ends with:\n%s", p.version, log[max(0, len(log)-3000):])
	}
}

// visit probes a pod. If it is ready, its table must have the first events of the log, each once, and must not shrink.
func (p *pod) visit(ctx context.Context) error {
	// With a held key, each probe takes its whole time. That time begins short, and grows in case the machine is busy.
	timeout := time.Duration(p.rounds.Load()+1) * 100 * time.Millisecond
	status, answer, err := get(ctx, p.url+"/ready?timeout="+timeout.String())
	switch {
	case err != nil:
		return err
	case status != http.StatusOK && p.isReady.Load():
		return fmt.Errorf("a pod is no longer ready: %s", answer)
	case status != http.StatusOK:
		return nil
	}
	_, answer, err = get(ctx, p.url+"/totals")
	if err != nil {
		return err
	}
	var events, total int64
	if _, err := fmt.Sscan(answer, &events, &total); err != nil {
		return fmt.Errorf("a query has failed: %s", answer)
	}
	want := max(p.mustHave, p.seen.Load())
	p.seen.Store(events)
	p.isReady.Store(true)
	switch {
	case events < want:
		return fmt.Errorf("a query saw a partial table, with %d of at least %d events", events, want)
	case total != events*(events+1)/2:
		return fmt.Errorf("a query saw a wrong table, with the total %d for %d events", total, events)
	}
	return nil
}

func get(ctx context.Context, url string) (status int, body string, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, "", err
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// awaitCurrent waits until a pod has answered with all events that are written now.
func (d *deployment) awaitCurrent(p *pod) {
	d.t.Helper()
	written := d.written.Load()
	d.await("the last event", func() bool { return p.seen.Load() >= written })
}

// isTrue returns the result of a query for a boolean.
func (d *deployment) isTrue(query string, args ...any) (is bool) {
	d.t.Helper()
	require.NoError(d.t, d.db.QueryRowContext(d.t.Context(), query, args...).Scan(&is))
	return is
}

// active waits until a running pod has the lease of a version.
func (d *deployment) active(v version) (active *pod) {
	d.t.Helper()
	d.await("a pod to get the lease", func() bool {
		for _, active = range d.pods {
			owner := strconv.Itoa(active.Process.Process.Pid)
			if d.isTrue(`SELECT EXISTS (SELECT FROM checkpoints WHERE name = $1 AND split_part(owner, ' ', 1) = $2)`, v.name(), owner) {
				return true
			}
		}
		return false
	})
	return active
}

// closeGate appends an event at which the handler of a version waits until open is called.
func (d *deployment) closeGate(v version) (open func()) {
	tx, err := d.db.BeginTx(d.t.Context(), nil)
	require.NoError(d.t, err)
	_, err = tx.ExecContext(d.t.Context(), `SELECT pg_advisory_xact_lock($1)`, int64(v))
	require.NoError(d.t, err)
	d.writeSpecial(gateEvent)
	return func() { require.NoError(d.t, tx.Commit()) }
}

func (d *deployment) awaitHandlerAtGate() {
	d.t.Helper()
	d.await("a handler to reach the gate", func() bool {
		return d.isTrue(`SELECT EXISTS (SELECT FROM pg_locks JOIN pg_database ON database = pg_database.oid
			WHERE datname = current_database() AND locktype = 'advisory' AND mode = 'ShareLock' AND NOT granted)`)
	})
}
