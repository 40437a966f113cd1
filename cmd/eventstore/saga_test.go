package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/testsaga"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	listeners "github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/server"
)

func TestStatusShowsTheDeadlinesOfASaga(t *testing.T) {
	t.Parallel()
	s := incidents.New(t, incidents.Options{GRPC: true})
	s.Report("sale/lot/calm", incidents.Object{"stream": "$all", "deadlines": incidents.Object{"open": 12}})
	code, stdout, stderr := runStatus(t, "--connect", s.URL, "-o", "table")
	require.Zero(t, code, stderr)
	require.Regexp(t, `\nok +deadline +sale/lot/calm( +-){6}\n`, stdout)
	require.Contains(t, stdout, "\ndeadline sale/lot/calm: 12 open, none overdue.\n")
	require.Contains(t, stdout, ", 0 listeners and 1 deadline.\n")

	s.Report("sale/lot/due", incidents.Object{
		"stream": "$all", "deadlines": incidents.Object{"open": 3, "overdue": 2, "failing": 1}, "error": "lot-7: cannot close",
	})
	code, stdout, _ = runStatus(t, "--connect", s.URL, "-o", "table")
	require.Equal(t, exitProblems, code)
	require.Regexp(t, `\nOVERDUE +deadline +sale/lot/due `, stdout)
	require.Regexp(t, `\ndeadline sale/lot/due: 3 open, 2 overdue, 1 failing; .*\n  error: lot-7: cannot close\n`, stdout)

	code, stdout, _ = runStatus(t, "--connect", s.URL)
	require.Equal(t, exitProblems, code)
	require.Contains(t, stdout, `{"kind":"deadline","name":"sale/lot/due","verdict":"overdue","problem":true,`)
	require.Contains(t, stdout, `"deadlines":{"open":3,"overdue":2,"failing":1}`)
	require.Contains(t, stdout, `"deadlines":{"open":12,"overdue":0,"failing":0}`)
}

// auctions is the auction house on one server.
type auctions struct {
	*testsaga.House
	testsaga.Faults

	t      *testing.T
	url    string
	client *eventstore.Client
	store  listeners.Store
}

func newAuctions(t *testing.T, url string) *auctions {
	t.Helper()
	c, err := eventstore.Connect(t.Context(), url, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })

	a := &auctions{t: t, url: url, client: c, store: listeners.StreamStore(c, "checkpoint-")}
	a.House = testsaga.New(c, &a.Faults)
	return a
}

func (a *auctions) add(key string, events ...any) {
	a.t.Helper()
	require.NoError(a.t, a.Add(a.t.Context(), key, events...))
}

// run starts a release of the saga that has the call, the step Sell, the deadline and the added rules.
func (a *auctions) run(added ...saga.Rule) (_ *saga.Saga, stop func()) {
	a.t.Helper()
	s, err := saga.New(a.t.Context(), a.client, saga.Config{Name: "sale"}, append(added, a.Charge(), a.Sell(), a.Close())...)
	require.NoError(a.t, err)

	ctx, cancel := context.WithCancel(a.t.Context())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(a.t, s.Run(ctx)) })
	stop = func() {
		cancel()
		running.Wait()
	}
	a.t.Cleanup(stop)
	return s, stop
}

func (a *auctions) waitIdle(s *saga.Saga) {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), time.Minute)
	defer cancel()
	require.NoError(a.t, s.WaitIdle(ctx))
}

// log returns the events of the aggregates and the records of the saga, in the order of $all.
func (a *auctions) log() (all []*eventstore.Event) {
	a.t.Helper()
	where := eventstore.StreamPrefix("lot-", "payment-", "mail-", sagalink.RecordPrefix)
	for e, err := range a.client.ReadAll(a.t.Context(), eventstore.Start, where, eventstore.RawLinks()) {
		require.NoError(a.t, err)
		all = append(all, e.Event)
	}
	return all
}

// outcomes returns the types of the events in the streams of each key, and the marks of decisions without events.
func (a *auctions) outcomes() map[string]string {
	found := make(map[string]string)
	for _, e := range a.log() {
		key := e.Stream
		if e.Type == "$saga-noop" {
			key = "marks"
		}
		if !strings.HasPrefix(key, sagalink.RecordPrefix) {
			found[key] = strings.TrimSpace(found[key] + " " + e.Type)
		}
	}
	return found
}

// live runs two releases of the saga, and leaves it with work of each kind. With holdsCall, that includes a held call.
func (a *auctions) live(holdsCall bool) {
	a.add("past", testsaga.Won{})

	s, stop := a.run()
	a.add("decided", testsaga.Opened{Ends: time.Now()})
	a.add("sold", testsaga.Won{})
	a.add("withdrawn", testsaga.Withdrawn{}, testsaga.Won{})
	a.waitIdle(s)
	a.add("withdrawn", testsaga.Opened{Ends: time.Now().Add(time.Hour)}) // a repeat of the decision would now sell it
	stop()

	s, stop = a.run(a.Mail())
	a.add("mailed", testsaga.Won{})
	a.waitIdle(s)

	a.ClosePanics.Store(true) // so that the deadline stays open however slow the test is
	a.BankIsDown.Store(holdsCall)
	a.add("open", testsaga.Opened{Ends: time.Now().Add(time.Second)})
	a.add("held", testsaga.Won{})
	require.Eventually(a.t, func() bool {
		wasCalled := s.Listeners()[1].Status().Held != nil || a.outcomes()["payment-held"] != ""
		return s.Status().Open == 2 && wasCalled
	}, time.Minute, 20*time.Millisecond)
	stop()

	a.add("waiting", testsaga.Won{})
}

// translate runs the command for the checkpoint that a listener has on the server of a.
func (a *auctions) translate(name string, to *auctions) (code int, at eventstore.Checkpoint, stderr string) {
	a.t.Helper()
	old, err := a.store.Load(a.t.Context(), name)
	require.NoError(a.t, err)

	code, stdout, stderr := runWith(a.t, "", "translate", "$all", old.String(), "--connect", a.url, "--to", to.url)
	var result struct{ Checkpoint eventstore.Checkpoint }
	if code == 0 {
		require.NoError(a.t, json.Unmarshal([]byte(stdout), &result))
	}
	return code, result.Checkpoint, stderr
}

// requireCopy requires that two logs have the same events in the same order, and that the copies have new times. The saga
// detects a copy by the time of its first record.
func requireCopy(t *testing.T, originals, copies []*eventstore.Event) {
	t.Helper()
	describe := func(events []*eventstore.Event) (lines []string) {
		for _, e := range events {
			lines = append(lines, fmt.Sprintf("%d@%s %s %s %s %s", e.Number, e.Stream, e.Type, e.ID, e.Data, e.Metadata))
		}
		return lines
	}
	require.Equal(t, describe(originals), describe(copies))

	var types []string
	for i, e := range copies {
		require.Greater(t, e.Created.UnixMilli(), originals[i].Created.UnixMilli())
		types = append(types, e.Type)
	}
	require.Subset(t, types, []string{"$saga-steps", "$saga-noop", "$saga-deadlines"})
}

// moveCommands returns the command lines that move all data from one server to another.
type moveCommands func(from, to, file string) [][]string

func TestAMovedSagaKeepsWorking(t *testing.T) {
	t.Parallel()
	for name, commands := range map[string]moveCommands{
		"copy": func(from, to, _ string) [][]string {
			return [][]string{{"copy", "--all", "--connect", from, "--to", to}}
		},
		"export and import": func(from, to, file string) [][]string {
			return [][]string{{"export", file, "--connect", from}, {"import", file, "--connect", to}}
		},
	} {
		for _, holdsCall := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, held call: %t", name, holdsCall), func(t *testing.T) {
				t.Parallel()
				moveSaga(t, commands, holdsCall)
			})
		}
	}
}

// moveSaga moves a saga as the manual says, and checks that it finishes its work on the target and repeats none.
func moveSaga(t *testing.T, commands moveCommands, holdsCall bool) {
	t.Helper()
	from := newAuctions(t, target(t))
	to := newAuctions(t, strings.TrimPrefix(targetOverGRPC(t, server.Dialect261()), "--connect="))
	from.live(holdsCall)

	// This puts the whole copy behind the positions of the source, so that none of those is right by accident.
	succeed(t, strings.Repeat("1\n", 1000), "append", "other-1", "--connect", to.url)
	for _, args := range commands(from.url, to.url, filepath.Join(t.TempDir(), "backup.jsonl")) {
		code, _, stderr := runWith(t, "", args...)
		require.Zero(t, code, stderr)
	}
	requireCopy(t, from.log(), to.log())

	code, at, stderr := from.translate("sale", to)
	require.Zero(t, code, stderr)
	require.NoError(t, to.store.Save(t.Context(), "sale", at))

	code, at, stderr = from.translate("sale/to-payment", to)
	if holdsCall {
		require.Equal(t, exitUsage, code)
		require.Contains(t, stderr, "holds events")
		at = eventstore.Start
	} else {
		require.Zero(t, code, stderr)
	}
	require.NoError(t, to.store.Save(t.Context(), "sale/to-payment", at))

	want := map[string]string{
		"lot-past": "won", "lot-decided": "opened closed", "lot-open": "opened closed",
		"lot-sold": "won sold", "payment-sold": "charged",
		"lot-withdrawn": "withdrawn won opened", "payment-withdrawn": "charged", "marks": "$saga-noop",
	}
	for _, key := range []string{"mailed", "held", "waiting", "new"} {
		want["lot-"+key] = "won sold"
		want["payment-"+key] = "charged"
		want["mail-"+key] = "mailed"
	}

	s, stop := to.run(to.Mail())
	to.add("new", testsaga.Won{})
	require.Eventually(t, func() bool { return to.outcomes()["lot-open"] != "opened" }, time.Minute, 50*time.Millisecond)
	to.waitIdle(s)
	require.Equal(t, want, to.outcomes())
	require.Equal(t, saga.Status{Open: 1}, s.Status())
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		code, stdout, _ := runStatus(t, "--connect", to.url)
		assert.Zero(c, code, stdout)
	}, 20*time.Second, 200*time.Millisecond)
	stop()

	for _, l := range s.Listeners() {
		require.NoError(t, to.store.Save(t.Context(), l.Name(), eventstore.Start))
	}
	s, _ = to.run(to.Mail())
	to.waitIdle(s)
	require.Positive(t, s.Listeners()[0].Status().Handled)
	require.Equal(t, want, to.outcomes(), "a replay stores nothing")
	require.EqualValues(t, 6, from.Charges.Load()+to.Charges.Load(), "each call has succeeded once")
}
