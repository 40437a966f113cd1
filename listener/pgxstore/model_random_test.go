package pgxstore_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// The test in this file deploys random edits of a model, rolls them back, and kills their processes, also inside Open.
// Each process writes events and queries its model. In the end, each answer is compared with a recomputation.

const (
	releaseVariable = "GOEVENTSTORE_TEST_RELEASE"
	randomBooks     = 5
)

// modelRelease is one version of the program.
type modelRelease struct {
	Version       int // each has its own weight in the handlers
	Partitions    int
	HasIndex      bool
	CountsLoans   bool
	KnowsRenewed  bool
	CountsRenewed bool
}

// weightOf returns what a release adds to the hash of a book for an event, or 0 if it ignores the event.
func (r modelRelease) weightOf(eventType string) int64 {
	isHandled := map[string]bool{"shelved": true, "borrowed": r.CountsLoans, "renewed": r.KnowsRenewed && r.CountsRenewed}
	if !isHandled[eventType] {
		return 0
	}
	return int64(r.Version*100 + len(eventType)*10 + int(eventType[0]))
}

func hashOf[T any](r modelRelease) func(context.Context, *pgxstore.Tx, typed.Event[T]) error {
	return func(_ context.Context, tx *pgxstore.Tx, e typed.Event[T]) error {
		tx.Queue(`INSERT INTO hashes AS h VALUES ($1, $2, $3) ON CONFLICT (stream)
			DO UPDATE SET last = $2, hash = (h.hash * 31 + $3) % 1000000007`, e.Event.Stream, e.Event.Number, r.weightOf(e.Event.Type))
		return nil
	}
}

func (r modelRelease) model() *pgxstore.Model {
	ddl := `CREATE TABLE hashes (stream text PRIMARY KEY, last bigint, hash bigint);`
	if r.HasIndex {
		ddl += `CREATE INDEX ON hashes (hash)`
	}
	events := bookEvents
	if r.KnowsRenewed {
		events = laterEvents
	}

	m := pgxstore.NewModel("hashes", r.Version, ddl).From(events, "book").On(hashOf[Shelved](r))
	if r.CountsLoans {
		m = m.On(hashOf[Borrowed](r))
	}
	if r.KnowsRenewed && r.CountsRenewed {
		m = m.On(hashOf[Renewed](r))
	}
	return m
}

// edited returns the release with one random edit.
func (r modelRelease) edited(random *rand.Rand) modelRelease {
	switch random.IntN(6) {
	case 0:
		r.Version++
	case 1:
		r.Partitions = 2 - r.Partitions
	case 2:
		r.HasIndex = !r.HasIndex
	case 3:
		r.CountsLoans = !r.CountsLoans
	case 4:
		r.KnowsRenewed = true
	case 5:
		r.CountsRenewed = !r.CountsRenewed
	}
	return r
}

// deployment is what a process is told.
type deployment struct {
	Release        modelRelease
	WritesRenewed  bool
	Server, Source string
	Seed           uint64
}

type hashRow struct {
	Stream     string
	Last, Hash int64
}

// modelAnswer is the result of a query, and the events that it must include.
type modelAnswer struct {
	Release modelRelease
	Needed  map[string]int64 // the last event of each stream that was stored before Open, or that the query has waited for
	Rows    []hashRow
}

func init() {
	text := os.Getenv(releaseVariable)
	if text == "" {
		return
	}

	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	slog.SetDefault(slog.New(slog.DiscardHandler))

	var d deployment
	if err := json.Unmarshal([]byte(text), &d); err != nil {
		panic(err)
	}
	panic(d.serve(context.Background()))
}

// serve prints a line before Open, and then one for each answer.
func (d deployment) serve(ctx context.Context) error {
	client, err := eventstore.Connect(ctx, d.Server)
	if err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, d.Source)
	if err != nil {
		return err
	}

	needed := make(map[string]int64)
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("book")) {
		if err != nil {
			return err
		}
		needed[e.Event.Stream] = e.Event.Number
	}

	fmt.Println("opening")
	b, err := d.Release.model().Open(ctx, client, pool, listener.Config{Partitions: d.Release.Partitions, LeaseTTL: 2 * time.Second})
	if err != nil {
		return err
	}
	go func() { panic(errors.Join(errors.New("the listener has ended"), b.Listener.Run(ctx))) }()
	return d.writeAndQuery(ctx, client, b, needed)
}

func (d deployment) writeAndQuery(ctx context.Context, client *eventstore.Client, b *pgxstore.Build, needed map[string]int64) error {
	random := rand.New(rand.NewPCG(d.Seed, 0))
	events := []any{Shelved{}, Borrowed{}, Lost{}}
	if d.WritesRenewed {
		events = append(events, Renewed{})
	}

	for ; ; time.Sleep(20 * time.Millisecond) {
		stream := "book-" + strconv.Itoa(random.IntN(randomBooks))
		written, err := client.Append(ctx, stream, eventstore.Any, laterEvents.Encode(events[random.IntN(len(events))]))
		if err != nil {
			return err
		}

		queried := b
		if random.IntN(2) == 0 {
			queried = b.After(eventsrc.Token{Stream: stream, Sequence: int64(written.Last)})
			needed[stream] = int64(written.Last)
		}
		rows, _ := queried.Query(ctx, `TABLE hashes`)
		answer := modelAnswer{Release: d.Release, Needed: needed}
		if answer.Rows, err = pgx.CollectRows(rows, pgx.RowToStructByPos[hashRow]); err != nil {
			return err
		}
		if err := json.NewEncoder(os.Stdout).Encode(answer); err != nil {
			return err
		}
	}
}

// modelProcess is a running release.
type modelProcess struct {
	*kills.Process
	opening, answered, ended chan struct{}
	answers                  []modelAnswer // complete once ended is closed
}

func (l *library) deploy(ctx context.Context, d deployment) *modelProcess {
	text, err := json.Marshal(d)
	require.NoError(l, err)
	p := &modelProcess{Process: kills.Start(l.T, ctx, releaseVariable+"="+string(text))}
	p.opening, p.answered, p.ended = make(chan struct{}), make(chan struct{}), make(chan struct{})

	go func() {
		defer close(p.ended)
		if p.Lines.Scan() {
			close(p.opening)
		}

		hasAnswered := sync.OnceFunc(func() { close(p.answered) })
		for p.Lines.Scan() {
			var a modelAnswer
			if assert.NoError(l, json.Unmarshal(p.Lines.Bytes(), &a)) {
				p.answers = append(p.answers, a)
				hasAnswered()
			}
		}
	}()
	return p
}

// await waits for an event of the process, or for its end.
func (p *modelProcess) await(event chan struct{}) {
	select {
	case <-event:
	case <-p.ended:
	}
}

// kill ends the process, which must still have been running, and returns its answers.
func (p *modelProcess) kill(t *testing.T) []modelAnswer {
	t.Helper()
	p.Kill()
	<-p.ended
	_ = p.Wait()
	require.Equal(t, kills.ExitCode(), p.ProcessState.ExitCode(), p.Stderr.String())
	return p.answers
}

func TestEachAnswerEqualsARecomputationThroughEditsAndKills(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	plan := kills.Make(t, testenv.ByLane(12, 100))
	random := plan.Random
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(plan.Kills)*20*time.Second)
	defer cancel()

	releases := []modelRelease{{Version: 1}}
	var running []*modelProcess
	var answers []modelAnswer
	killOne := func() {
		i := random.IntN(len(running))
		answers = append(answers, running[i].kill(t)...)
		running = append(running[:i], running[i+1:]...)
	}

	for step := range plan.Kills {
		release := releases[random.IntN(len(releases))] // a rollback, or another replica
		if random.IntN(2) == 0 {
			release = releases[len(releases)-1].edited(random)
			releases = append(releases, release)
		}

		// The new type is written only once no release is left that does not know it.
		for step == plan.Kills/2 && len(running) > 0 {
			killOne()
		}
		writesRenewed := step >= plan.Kills/2
		release.KnowsRenewed = release.KnowsRenewed || writesRenewed

		p := l.deploy(ctx, deployment{release, writesRenewed, l.server.URL(), l.source, random.Uint64()})
		if step > 0 && random.IntN(3) == 0 {
			p.await(p.opening)
			time.Sleep(time.Duration(random.ExpFloat64() * float64(30*time.Millisecond)))
			answers = append(answers, p.kill(t)...)
			continue
		}

		p.await(p.answered)
		running = append(running, p)
		if len(running) > 2 {
			killOne()
		}
	}
	for len(running) > 0 {
		killOne()
	}

	types := make(map[string][]string)
	for e, err := range l.client.ReadAll(ctx, eventstore.Start, eventstore.Category("book")) {
		require.NoError(t, err)
		types[e.Event.Stream] = append(types[e.Event.Stream], e.Event.Type)
	}
	require.NotEmpty(t, answers)
	for _, a := range answers {
		a.check(t, types)
	}
	t.Logf("%d answers of %d releases", len(answers), len(releases))
}

// check compares an answer with the types of all events by their streams.
func (a modelAnswer) check(t *testing.T, types map[string][]string) {
	t.Helper()
	rows := make(map[string]hashRow)
	for _, row := range a.Rows {
		rows[row.Stream] = row
	}

	for stream, all := range types {
		end := int64(-1)
		if needed, isNeeded := a.Needed[stream]; isNeeded {
			end = needed
		}
		got, hasRow := rows[stream]
		if hasRow {
			end = max(end, got.Last)
		}

		var want hashRow
		for number, eventType := range all[:end+1] {
			if weight := a.Release.weightOf(eventType); weight != 0 {
				want = hashRow{stream, int64(number), (want.Hash*31 + weight) % 1000000007}
			}
		}
		require.Equal(t, want, got, "%+v", a)
	}
}
