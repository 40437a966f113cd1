package saga

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

type (
	set     struct{ Due time.Time }
	bid     struct{}
	won     struct{}
	charged struct{}
	sold    struct{}
	mailed  struct{}
	expired struct{}
)

var (
	typesButWon = []typed.Type{
		typed.JSON[set]("set"), typed.JSON[bid]("bid"), typed.JSON[charged]("charged"), typed.JSON[sold]("sold"),
		typed.JSON[mailed]("mailed"), typed.JSON[expired]("expired"),
	}
	events = typed.NewRegistry[any](append(slices.Clone(typesButWon), typed.JSON[won]("won"))...)
)

// lot keeps its time when it expires or is sold.
type lot struct {
	Due    time.Time
	Bids   int
	IsSold bool
}

func (l lot) due() time.Time { return l.Due }

func (l lot) expire(time.Time) []any {
	if l.IsSold {
		return nil
	}
	return []any{expired{}}
}

func (lot) sell() []any { return []any{sold{}} }

// world is a server in virtual time.
type world struct {
	t      *testing.T
	srv    *eventstoretest.Server
	client *eventstore.Client
	log    logRecorder
}

// onTCP runs f on the oldest protocol, whose frames a test can intercept.
func onTCP(t *testing.T, f func(t *testing.T, w *world), opts ...eventstoretest.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, newWorld(t, opts...)) })
}

// onBoth runs f on the oldest protocol and on the newest.
func onBoth(t *testing.T, f func(t *testing.T, w *world), opts ...eventstoretest.Option) {
	t.Helper()
	t.Run("tcp", func(t *testing.T) { onTCP(t, f, opts...) })
	t.Run("grpc", func(t *testing.T) { onTCP(t, f, append(slices.Clone(opts), eventstoretest.Dev())...) })
}

func newWorld(t *testing.T, opts ...eventstoretest.Option) *world {
	t.Helper()
	w := &world{t: t, srv: eventstoretest.Run(t, append(opts, eventstoretest.InMemory(), eventstoretest.ForceEmbedded())...)}
	w.client = w.srv.Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	return w
}

func (w *world) add(stream string, values ...any) {
	w.t.Helper()
	_, err := w.client.Append(w.t.Context(), stream, eventstore.Any, events.Encode(values...))
	require.NoError(w.t, err)
}

func (w *world) addUnknown(stream string) {
	w.t.Helper()
	_, err := w.client.AppendOne(w.t.Context(), stream, eventstore.Any, eventstore.JSONEvent("unknown", struct{}{}))
	require.NoError(w.t, err)
}

// setDue gives a lot a time, and returns it.
func (w *world) setDue(key string, in time.Duration) time.Time {
	w.t.Helper()
	due := time.Now().Add(in).UTC()
	w.add("lot-"+key, set{due})
	return due
}

func (w *world) read(stream string) (all []*eventstore.Event) {
	w.t.Helper()
	for e, err := range w.client.ReadStream(w.t.Context(), stream, eventstore.Start) {
		if !errors.Is(err, eventstore.ErrStreamNotFound) {
			require.NoError(w.t, err)
			all = append(all, e.Event)
		}
	}
	return all
}

// requireTypes compares the types of a stream's events, separated by spaces.
func (w *world) requireTypes(stream, want string) {
	w.t.Helper()
	var got []string
	for _, e := range w.read(stream) {
		got = append(got, e.Type)
	}
	require.Equal(w.t, want, strings.Join(got, " "), stream)
}

// requireExpired checks that a lot has expired within 0.1 s after each of the times, and at no other.
func (w *world) requireExpired(key string, want ...time.Time) {
	w.t.Helper()
	got := slices.DeleteFunc(w.read("lot-"+key), func(e *eventstore.Event) bool { return e.Type != "expired" })
	require.Len(w.t, got, len(want), key)
	for i, e := range got {
		require.WithinRange(w.t, e.Created, want[i], want[i].Add(100*time.Millisecond), key)
	}
}

// writesDuring sleeps, and returns how many events each stream has got meanwhile.
func (w *world) writesDuring(d time.Duration) (byStream map[string]int, total int) {
	w.t.Helper()
	last, err := w.client.LastEvent(w.t.Context(), eventstore.AllStreams, eventstore.RawLinks())
	require.NoError(w.t, err)
	time.Sleep(d)

	byStream = make(map[string]int)
	for e, err := range w.client.ReadAll(w.t.Context(), last.Checkpoint(), eventstore.RawLinks()) {
		require.NoError(w.t, err)
		if !strings.HasPrefix(e.Event.Stream, "$") {
			byStream[e.Event.Stream]++
			total++
		}
	}
	return byStream, total
}

// countRequests counts the requests of all clients with a command from now on.
func (w *world) countRequests(commands ...messages.Command) *atomic.Int64 {
	count := new(atomic.Int64)
	w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if slices.Contains(commands, f.Command) {
			count.Add(1)
		}
		return eventstoretest.Pass
	})
	return count
}

func (w *world) saveCheckpoint(name string, at eventstore.Checkpoint) {
	w.t.Helper()
	require.NoError(w.t, listener.StreamStore(w.client, "checkpoint-").Save(w.t.Context(), name, at))
}

// replay moves the checkpoints of the saga "s" to the start.
func (w *world) replay() {
	w.t.Helper()
	for _, name := range []string{"s", "s/to-payment", "s/to-mail"} {
		w.saveCheckpoint(name, eventstore.Start)
	}
}

// replica is one process, with its own client and caches.
type replica struct {
	*Saga
	w               *world
	client          *eventstore.Client
	lots            *eventsrc.View[any, lot]
	payments, mails *eventsrc.Stream[any]
	evolved         atomic.Int64

	end func() error // nil until start
}

// release returns the rules of a replica.
type release func(r *replica) []Rule

func (w *world) newReplica(registry *typed.Registry[any], opts ...eventstore.Option) *replica {
	r := &replica{w: w, client: w.srv.Client(w.t, append(opts, eventstore.WithLogger(slog.New(&w.log)))...)}
	stream := func(category string) *eventsrc.Stream[any] {
		return eventsrc.NewStream(eventsrc.On(r.client), category, registry)
	}

	r.lots = stream("lot").View(r.evolve)
	r.payments = stream("payment")
	r.mails = stream("mail")
	return r
}

func (r *replica) evolve(l lot, e typed.Event[any]) lot {
	r.evolved.Add(1)
	switch v := e.Value.(type) {
	case set:
		l.Due = v.Due
	case bid:
		l.Bids++
	case sold:
		l.IsSold = true
	}
	return l
}

// declare calls New for the saga "s".
func (r *replica) declare(cfg Config, rules release) *replica {
	r.w.t.Helper()
	cfg.Name = "s"

	var err error
	r.Saga, err = New(r.w.t.Context(), r.client, cfg, rules(r)...)
	require.NoError(r.w.t, err)
	return r
}

func (w *world) declare(rules release) *replica {
	w.t.Helper()
	return w.newReplica(events).declare(Config{}, rules)
}

func (w *world) start(rules release) *replica {
	w.t.Helper()
	return w.declare(rules).start()
}

func (r *replica) start() *replica {
	r.end = r.w.run(r.Run)
	return r
}

func (w *world) run(run func(context.Context) error) (end func() error) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()

	end = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	w.t.Cleanup(func() { _ = end() })
	return end
}

func (r *replica) stop() {
	r.w.t.Helper()
	require.NoError(r.w.t, r.end())
}

func (r *replica) kill() {
	_ = r.client.Close()
	_ = r.end()
}

func (r *replica) waitIdle() *replica {
	r.w.t.Helper()
	ctx, cancel := context.WithTimeout(r.w.t.Context(), 5*time.Minute)
	defer cancel()
	require.NoError(r.w.t, r.WaitIdle(ctx))
	return r
}

// finish runs a release until it has nothing left to do.
func (w *world) finish(rules release) {
	w.t.Helper()
	w.start(rules).waitIdle().stop()
}

// both returns a release with the rules of all parts.
func both(parts ...release) release {
	return func(r *replica) (rules []Rule) {
		for _, part := range parts {
			rules = append(rules, part(r)...)
		}
		return rules
	}
}

// mailWhen appends a mail for each event of a lot with the type T.
func mailWhen[T any](r *replica) []Rule {
	return []Rule{On(r.lots, r.mails, func(c *Step, e typed.Event[T]) { c.Append(r.mails, e.StreamKey(), []any{mailed{}}) })}
}

// sellWhenCharged sells the lot of each payment.
func sellWhenCharged(r *replica) []Rule {
	return []Rule{On(r.payments, r.lots, func(c *Step, e typed.Event[charged]) { c.Update(r.lots, e.StreamKey(), lot.sell) })}
}

// chargeWhenWon calls a bank for each lot that was won.
func chargeWhenWon(bank func(ctx context.Context, key string) error) release {
	return func(r *replica) []Rule {
		charge := func(ctx context.Context, e typed.Event[won], _ string) (any, error) {
			return charged{}, bank(ctx, e.StreamKey())
		}
		return []Rule{Call(r.lots, r.payments, 5*time.Minute, charge)}
	}
}

func succeeds(context.Context, string) error { return nil }

func expireAt(due func(lot) time.Time) release {
	return func(r *replica) []Rule { return []Rule{Deadline(r.lots, "due", due, lot.expire)} }
}

var expiry = expireAt(lot.due)

// logRecorder keeps the messages of warnings and errors.
type logRecorder struct {
	mu       sync.Mutex
	messages []string
}

func (*logRecorder) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }
func (l *logRecorder) WithAttrs([]slog.Attr) slog.Handler             { return l }
func (l *logRecorder) WithGroup(string) slog.Handler                  { return l }

func (l *logRecorder) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.messages = append(l.messages, r.Message)
	return nil
}

func (l *logRecorder) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.messages)
}
