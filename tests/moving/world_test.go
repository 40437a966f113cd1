//go:build unix

package moving_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// world plays the programs that use the source. It keeps no model of the database, because the test compares two servers.
// So a step may fail halfway when the source is killed.
type world struct {
	*node

	plan   *plan
	random *rand.Rand
	moving bool // the move has begun

	serial       int
	filter       int      // how many groups with a filter were created
	streams      []string // that steps pick from
	transactions []*eventstore.Transaction
	person       string      // whose key is erased next
	erased       []uuid.UUID // of the keys that were erased before the move

	mu     sync.Mutex
	groups []group // that the consumer picks from
}

// step is one thing that programs do. Each has its effect on a new stream.
type step struct {
	feature string
	weight  int              // how often it is picked at random
	applies func(*plan) bool // nil for all plans
	do      func(w *world, ctx context.Context, stream string) error
}

func (p *plan) steps() []step {
	return slices.DeleteFunc(slices.Concat(streamSteps, groupSteps), func(s step) bool { return s.applies != nil && !s.applies(p) })
}

// namePatterns are the names of ordinary streams. The plan may exclude those that begin with test-.
var namePatterns = []string{"account-%d", "account-%d", "order-%d", "a::b-%d", "$app-%d", "köln-日本%d", "test-%d", "plain%d", "a b/c@d-%d"}

// ofPrograms reports whether a stream is one that the steps write.
func ofPrograms(stream string) bool {
	return !strings.HasPrefix(stream, "$") || strings.HasPrefix(stream, "$app-")
}

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// fork returns random numbers for a consumer. How many it needs depends on the timing, which must not change the other steps.
func (w *world) fork() *rand.Rand { return rand.New(rand.NewPCG(w.random.Uint64(), 2)) }

func (w *world) next() int {
	w.serial++
	return w.serial
}

func (w *world) newStream() string {
	name := fmt.Sprintf(namePatterns[(len(w.streams)+int(w.plan.seed))%len(namePatterns)], w.next())
	w.streams = append(w.streams, name)
	return name
}

func (w *world) bytes(n int) []byte {
	b := make([]byte, 0, n+8)
	for len(b) < n {
		b = binary.LittleEndian.AppendUint64(b, w.random.Uint64())
	}
	return b[:n]
}

// randomStep does one step, mostly on a stream that exists.
func (w *world) randomStep(ctx context.Context) error {
	var steps []*step
	for _, s := range w.plan.steps() {
		steps = append(steps, slices.Repeat([]*step{&s}, s.weight)...)
	}
	var stream string
	s := pick(w.random, steps...)
	if len(w.streams) < 5 || w.random.IntN(8) == 0 {
		stream = w.newStream()
	} else {
		stream = pick(w.random, w.streams...)
	}
	if err := s.do(w, ctx, stream); err != nil && !errors.Is(err, eventstore.ErrStreamDeleted) {
		return fmt.Errorf("%s, %q: %w", s.feature, stream, err)
	}
	return nil
}

// The ordinary users. Only ada has the role bank.
var users = []admin.NewUser{
	{Login: "ada", FullName: "Ada", Password: "secret", Groups: []string{"bank"}},
	{Login: "bob", FullName: "Bob", Password: "secret"},
}

func createUsers(t *testing.T, n *node) {
	t.Helper()
	for _, u := range users {
		require.NoError(t, n.admin.CreateUser(t.Context(), u))
	}
}

func setDefaults(t *testing.T, n *node, defaults string) {
	t.Helper()
	_, err := n.tcp.AppendOne(t.Context(), "$settings", eventstore.Any, eventstore.EventData{Type: "$settings", JSON: true, Data: []byte(defaults)})
	require.NoError(t, err)
}

// past is how long ago the history begins. The events of that time have expired in streams with $maxAge.
const past = 2 * time.Hour

// newWorld starts the source, and writes its history.
func newWorld(t *testing.T, p *plan) *world {
	t.Helper()
	ctx := t.Context()
	w := &world{plan: p, random: rand.New(rand.NewPCG(p.seed, 1))}
	w.node = startNode(t, nodeConfig{Dialect: p.fromDialect, Projections: p.projections, Behind: past})
	live := func(steps int) {
		for range steps {
			require.NoError(t, w.randomStep(ctx))
		}
	}
	createUsers(t, w.node)
	if p.defaults != "" {
		setDefaults(t, w.node, p.defaults)
	}
	require.NoError(t, w.add(ctx, "order-0"))
	live(40)
	for _, name := range []string{"account-expired", "account-partly-expired"} {
		require.NoError(t, errors.Join(w.add(ctx, name), w.setMetadata(ctx, name, `{"$maxAge":3600%s}`)))
	}
	w.Behind, w.transactions = 0, nil
	w.restart()
	require.NoError(t, w.add(ctx, "account-partly-expired"))
	live(40)
	w.scavenge()
	live(20)
	w.transactions = nil // these stay open for ever
	for _, s := range p.steps() {
		require.NoError(t, s.do(w, ctx, w.newStream()), s.feature)
	}
	w.moving = true
	return w
}

// scavenge scavenges the source, and waits for the end.
func (w *world) scavenge() {
	w.t.Helper()
	ctx, from := w.t.Context(), eventstore.AfterPosition(w.end())
	_, err := w.tcp.Scavenge(ctx)
	require.NoError(w.t, err)
	require.NoError(w.t, eventually(func() error {
		for r, err := range w.tcp.ReadAll(ctx, from, eventstore.RawLinks()) {
			if err != nil || r.Event.Type == "$scavengeCompleted" {
				return err
			}
		}
		return errors.New("the scavenge has not ended")
	}))
}

// during calls f while a writer and a consumer use the source. Their errors are those of a killed server.
func (w *world) during(f func() error) error {
	ctx, stop := w.t.Context(), make(chan struct{})
	random := w.fork()
	var running sync.WaitGroup
	defer running.Wait()
	defer close(stop)
	for _, work := range []func() error{
		func() error { return w.randomStep(ctx) },
		func() error { return w.consumeAny(ctx, random) },
	} {
		running.Go(func() {
			for i := range w.plan.pace {
				_ = work()
				select {
				case <-stop:
					return
				case <-time.After(time.Duration(i) * time.Second / time.Duration(w.plan.pace*w.plan.pace) * 2):
				}
			}
		})
	}
	return f()
}
