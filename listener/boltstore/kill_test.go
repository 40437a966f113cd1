package boltstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/server"
)

// A process with a listener is killed many times while events are written. Each event must be applied exactly once.
// The environment variable KILLS is the number of kills, and SEED fixes the plan. The same plan can still give
// another result, because the processes do not always run in the same way.
func TestKilledListenersApplyEachEventOnce(t *testing.T) {
	plan := kills.Make(t, 10)
	g := newKillTest(t, plan)
	inside := 0
	for range plan.Kills {
		if g.kill(t, correct) {
			inside++
		}
		_, err := g.check(t)
		require.NoError(t, err)
	}
	g.finish(t)
	events, err := g.check(t)
	require.NoError(t, err)
	require.Len(t, g.written, events, "the checkpoint is after the last event")
	t.Logf("seed %d: %d kills, %d during a transaction; %d events in %d transactions", plan.Seed, plan.Kills, inside, events, g.commits)
}

// The test must find listeners that save the checkpoint in a separate transaction.
func TestKillsFindBrokenListeners(t *testing.T) {
	for kind, says := range map[string]string{
		checkpointFirst: `was applied 0 times$`,
		effectsFirst:    `^the checkpoint is .*, but event \d+ was applied|was applied 2 times$`,
	} {
		t.Run(kind, func(t *testing.T) {
			const enough = 200
			plan := kills.Make(t, enough)
			plan.Kills = enough
			g := newKillTest(t, plan)
			for kills := range enough {
				g.kill(t, kind)
				if _, err := g.check(t); err != nil {
					require.Regexp(t, says, err.Error())
					t.Logf("seed %d: found after %d kills: %v", plan.Seed, kills+1, err)
					return
				}
			}
			t.Errorf("not found after %d kills", enough)
		})
	}
}

// killTest has a server, a stream to which events are written, and the database of the listener.
type killTest struct {
	random  *rand.Rand
	ctx     context.Context //nolint:containedctx // of one test, which made it: the guard against hangs
	target  string
	path    string
	commits int

	stopWriter func() error // writes the last event and ends the goroutine of write

	stop     chan struct{} // closed by stopWriter
	ended    chan struct{} // closed by the goroutine of write, after writeErr is set
	writeErr error

	mu      sync.Mutex    // guards the fields below
	written []uint64      // the amounts of the written events
	handled int           // number of handled events, as the listener reports them
	more    chan struct{} // receives a value when handled has grown; has room for one
}

func newKillTest(t *testing.T, plan kills.Plan) *killTest {
	t.Helper()
	g := &killTest{
		random: plan.Random, path: filepath.Join(t.TempDir(), "test.db"),
		stop: make(chan struct{}), ended: make(chan struct{}), more: make(chan struct{}, 1),
	}
	limit := time.Minute + time.Duration(plan.Kills)*2*time.Second
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	guard := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			stacks := make([]byte, 1<<20)
			fmt.Fprintf(os.Stderr, "timeout:\n%s\n", stacks[:runtime.Stack(stacks, true)])
		}
	})
	t.Cleanup(func() { guard(); cancel() })
	g.ctx = ctx

	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	g.target = strings.Replace(srv.URL(), "tcp://", "tcp://admin:changeit@", 1)
	client, err := eventstore.Connect(ctx, g.target)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	random := rand.New(rand.NewPCG(plan.Seed, 1))
	go func() {
		defer close(g.ended)
		g.writeErr = g.write(client, random)
	}()
	g.stopWriter = sync.OnceValue(func() error {
		close(g.stop)
		<-g.ended
		return g.writeErr
	})
	t.Cleanup(func() { _ = g.stopWriter() })
	return g
}

// write writes events, but not too many before the listener has handled them. After stopWriter it writes the last
// event.
func (g *killTest) write(client *eventstore.Client, random *rand.Rand) error {
	const ahead = 500
	stopping := false
	for !stopping {
		g.mu.Lock()
		wait := len(g.written) > g.handled+ahead
		first := len(g.written)
		g.mu.Unlock()
		if wait {
			select {
			case <-g.more:
				continue
			case <-g.stop:
			case <-g.ctx.Done():
				return g.ctx.Err()
			}
		}
		select {
		case <-g.stop:
			stopping = true
		default:
		}
		var batch []eventstore.EventData
		var amounts []uint64
		for range 1 + random.IntN(30) {
			amounts = append(amounts, random.Uint64N(1000))
			batch = append(batch, eventstore.EventData{Type: "moved", Data: strconv.AppendUint(nil, amounts[len(amounts)-1], 10)})
		}
		if stopping {
			batch[len(batch)-1].Type = lastType
		}
		g.mu.Lock()
		g.written = append(g.written, amounts...) // before Append, because the listener may handle the events at once
		g.mu.Unlock()
		if _, err := client.Append(g.ctx, stream, eventstore.ExpectedVersion(first-1), batch); err != nil {
			return err
		}
	}
	return nil
}

// kill starts a listener and kills it, sometimes at its start and mostly after some transactions. It reports whether
// a transaction was open.
func (g *killTest) kill(t *testing.T, kind string) (inside bool) {
	t.Helper()
	after, pause := 0, time.Duration(g.random.Int64N(int64(100*time.Millisecond)))
	if g.random.IntN(5) > 0 {
		after, pause = 1+g.random.IntN(30), time.Duration(g.random.Int64N(int64(3*time.Millisecond)))
	}
	p := g.begin(t, kind)
	var timer *time.Timer
	if after == 0 {
		timer = time.AfterFunc(pause, p.Kill)
	}
	for started := 0; p.Lines.Scan(); {
		inside = g.readLine(p.Lines.Text())
		if !inside {
			continue
		}
		if started++; started == after {
			timer = time.AfterFunc(pause, p.Kill)
		}
	}
	if timer != nil {
		timer.Stop()
	}
	err := p.Wait()
	require.NoError(t, g.ctx.Err(), "timeout: %s", &p.Stderr)
	require.Equal(t, kills.ExitCode(), p.ProcessState.ExitCode(), "the process has ended by itself: %v\n%s", err, &p.Stderr)
	return inside
}

// readLine handles a line that the listener has printed. It returns true if a transaction has begun.
func (g *killTest) readLine(line string) bool {
	var at int
	if _, err := fmt.Sscanf(line, "end %d", &at); err != nil {
		return line == "begin"
	}
	g.commits++
	g.mu.Lock()
	g.handled = at + 1
	g.mu.Unlock()
	select {
	case g.more <- struct{}{}:
	default:
	}
	return false
}

// finish lets a listener handle all events.
func (g *killTest) finish(t *testing.T) {
	t.Helper()
	require.NoError(t, g.stopWriter())
	p := g.begin(t, correct)
	for p.Lines.Scan() {
		g.readLine(p.Lines.Text())
	}
	require.NoError(t, p.Wait(), "%s", &p.Stderr)
}

// check checks the database after the process has ended.
func (g *killTest) check(t *testing.T) (events int, err error) {
	t.Helper()
	if _, err := os.Stat(g.path); os.IsNotExist(err) {
		return 0, nil
	}
	db, err := bbolt.Open(g.path, 0o600, &bbolt.Options{Timeout: time.Minute})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	g.mu.Lock()
	defer g.mu.Unlock()
	return check(db, g.written)
}

func (g *killTest) begin(t *testing.T, kind string) *kills.Process {
	t.Helper()
	return kills.Start(t, g.ctx, projectorVariable+"="+kind, g.target, g.path)
}
