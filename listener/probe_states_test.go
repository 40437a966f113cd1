package listener_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// tick is the precision of the time of an event.
const tick = float64(time.Millisecond)

// probedSource is a way to follow the events of the type "a" in account-1.
type probedSource struct {
	cfg       listener.Config
	noise     string                              // a stream whose events of the type "b" the handler does not get
	hold      func(*eventstoretest.Server) func() // makes the server lag; nil if it cannot
	needsGRPC bool
}

func pickA(e eventstore.ResolvedEvent) bool { return e.Event != nil && e.Event.Type == "a" }

func probedSources() map[string]probedSource {
	links, indexes := (*eventstoretest.Server).HoldProjections, (*eventstoretest.Server).HoldIndexes
	onlyA := eventstore.EventTypePrefix("a")
	pickedIndex := onAll(eventstore.StreamPrefix("$idx-ce-account"))
	pickedIndex.Pick = pickA
	return map[string]probedSource{
		"stream":           {cfg: listener.Config{Stream: "account-1"}, noise: "other-1"},
		"stream with Pick": {cfg: listener.Config{Stream: "account-1", Pick: pickA}, noise: "account-1"},
		"$ce-":             {cfg: listener.Config{Stream: "$ce-account"}, noise: "account", hold: links},
		"$ce- with Where":  {cfg: listener.Config{Stream: "$ce-account", Where: onlyA}, noise: "account-2", hold: links},
		"$et-":             {cfg: listener.Config{Stream: "$et-a"}, noise: "account-1", hold: links},
		"filtered $all":    {cfg: onAll(eventstore.StreamPrefix("account-")), noise: "other-1"},
		"$all with Pick":   {cfg: listener.Config{Stream: eventstore.AllStreams, Pick: pickA}, noise: "account-1"},
		"Category":         {cfg: onAll(eventstore.Category("account")), noise: "other-1"},
		"type index":       {cfg: onAll(eventstore.StreamPrefix("$idx-et-a")), noise: "account-1", hold: indexes, needsGRPC: true},
		"index with Pick":  {cfg: pickedIndex, noise: "account-2", hold: indexes, needsGRPC: true},
		"user index":       {cfg: onAll(userIndex), noise: "other-1", hold: indexes, needsGRPC: true},
	}
}

// lockableStore is down while it is locked, for renewals too.
type lockableStore struct{ *leasedTxStore }

type lockableLease struct {
	listener.Lease
	name string
}

func (s lockableStore) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.leasedTxStore.Acquire(ctx, name, owner, ttl)
	return lockableLease{lease, name}, err
}

func (l lockableLease) Renew(ctx context.Context) error {
	_, _ = l.Load(ctx, l.name)
	return errors.Join(ctx.Err(), l.Lease.Renew(ctx))
}

// replicas are three instances of one read model.
type replicas struct {
	probedSource
	t                         *testing.T
	srv                       *eventstoretest.Server
	client                    *eventstore.Client
	store                     *leasedTxStore
	active, standby, observer *listener.Listener
	stop                      func() error // the two that run

	handled              atomic.Int64
	isSlow, fails, hangs atomic.Bool
}

func (r *replicas) handle(ctx context.Context, _ eventstore.ResolvedEvent) error {
	for r.hangs.Load() && ctx.Err() == nil {
		time.Sleep(time.Second)
	}
	if r.isSlow.Load() {
		time.Sleep(time.Second) // ends when the save timer expires
	}
	if r.fails.Load() {
		return errors.New("no such column")
	}
	r.handled.Add(1)
	return nil
}

func (r *replicas) start() {
	stopActive := start(r.t, r.active)
	stopStandby := start(r.t, r.standby)
	r.stop = sync.OnceValue(func() error { return errors.Join(stopStandby(), stopActive()) })
}

// write stores events for the handler, each between others.
func (r *replicas) write(events int) {
	for range events {
		appendTo(r.t, r.client, r.noise, "b")
		appendTo(r.t, r.client, "account-1", "a")
	}
	appendTo(r.t, r.client, r.noise, "b", "b", "b")
}

func (r *replicas) all() []*listener.Listener {
	return []*listener.Listener{r.active, r.standby, r.observer}
}

func catchUpWithin(t *testing.T, l *listener.Listener, limit time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	return l.CatchUp(ctx)
}

func checkBriefly(t *testing.T, l *listener.Listener, maxBehind time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	return l.Check(ctx, maxBehind)
}

// requireCurrent waits for less time than a checkpoint needs to pass other events.
func (r *replicas) requireCurrent(handled int) {
	r.t.Helper()
	for _, l := range r.all() {
		require.NoError(r.t, catchUpWithin(r.t, l, 25*time.Second))
		require.EqualValues(r.t, handled, r.handled.Load())
	}
	time.Sleep(6 * time.Second) // Status keeps a failure for 5 s
	for _, l := range r.all() {
		require.NoError(r.t, l.Check(r.t.Context(), 0))
		require.Zero(r.t, l.Status().Behind)
		require.InDelta(r.t, 1, l.Status().Progress, 0)
		require.Zero(r.t, l.Status().Remaining)
	}
}

// requireStuck writes the second event, and requires that all instances miss it.
func (r *replicas) requireStuck(knowStatus ...*listener.Listener) {
	r.t.Helper()
	appendTo(r.t, r.client, "account-1", "a")
	r.write(0)
	time.Sleep(5 * time.Second)
	for _, l := range knowStatus {
		require.InDelta(r.t, 5*time.Second, l.Status().Behind, tick)
	}
	for _, l := range r.all() {
		require.NoError(r.t, l.Check(r.t.Context(), 6*time.Second))
		require.ErrorContains(r.t, l.Check(r.t.Context(), 4*time.Second), "@account-1")
		require.ErrorContains(r.t, l.Check(r.t.Context(), 4*time.Second), "is 5s old")
	}
	for _, l := range r.all() {
		err := catchUpWithin(r.t, l, time.Second)
		require.ErrorIs(r.t, err, context.DeadlineExceeded)
		require.ErrorContains(r.t, err, "@account-1")
	}
}

// Each state begins with a read model that has handled one event.
var probedStates = map[string]func(*testing.T, *replicas){
	"idle": func(_ *testing.T, r *replicas) {
		r.write(0)
		time.Sleep(time.Minute)
		r.write(0)
		r.requireCurrent(1)
	},
	"rebuilding": func(t *testing.T, r *replicas) {
		r.isSlow.Store(true)
		r.write(40)
		require.NoError(t, r.stop())
		require.NoError(t, r.store.Save(t.Context(), "l", eventstore.Start))
		r.handled.Store(0)
		r.start()
		for range 20 {
			time.Sleep(time.Second)
			r.standby.Status()
			r.observer.Status()
		}
		for _, l := range r.all() {
			s := l.Status()
			require.GreaterOrEqual(t, s.Behind, 20*time.Second)
			require.InDelta(t, 0.5, s.Progress, 0.15)
			require.InDelta(t, 21, s.Remaining.Seconds(), 10)
			require.Error(t, l.Check(t.Context(), 19*time.Second))
		}
		r.requireCurrent(41)
	},
	"standby takes over": func(t *testing.T, r *replicas) {
		require.Equal(t, listener.StateWaiting, r.standby.Status().State)
		require.False(t, r.standby.Status().Checkpoint.IsStart())
		r.active.Stop()
		synctest.Wait()
		r.write(1)
		r.requireCurrent(2)
	},
	"paused": func(t *testing.T, r *replicas) {
		_, err := r.active.Pause(t.Context())
		require.NoError(t, err)
		r.requireCurrent(1)
		r.requireStuck(r.all()...)
		require.NoError(t, r.active.Resume(t.Context()))
		r.requireCurrent(2)
	},
	"stopped": func(t *testing.T, r *replicas) {
		require.NoError(t, r.stop())
		r.requireCurrent(1)
		r.requireStuck(r.all()...)
		r.start()
		r.requireCurrent(2)
	},
	"failing": func(t *testing.T, r *replicas) {
		r.fails.Store(true)
		r.requireStuck(r.all()...)
		require.ErrorContains(t, catchUpWithin(t, r.active, time.Second), "@account-1: no such column")
		r.fails.Store(false)
		r.requireCurrent(2)
	},
	"hanging": func(_ *testing.T, r *replicas) {
		r.hangs.Store(true)
		r.requireStuck(r.all()...)
		r.hangs.Store(false)
		r.requireCurrent(2)
	},
	"holding": func(t *testing.T, r *replicas) {
		r.fails.Store(true)
		r.requireStuck(r.all()...)
		for _, l := range r.all() {
			require.ErrorIs(t, l.Check(t.Context(), time.Second), listener.ErrHeld)
			require.ErrorIs(t, catchUpWithin(t, l, time.Second), listener.ErrHeld)
			require.Equal(t, 1, l.Status().Held.Events)
		}
		r.fails.Store(false)
		time.Sleep(2 * time.Minute)
		r.requireCurrent(2)
		require.Nil(t, r.standby.Status().Held)
	},
	"server lags": func(t *testing.T, r *replicas) {
		release := r.hold(r.srv)
		r.requireStuck(r.standby, r.observer)
		require.ErrorContains(t, r.active.Check(t.Context(), 0), "has not linked or indexed the event")
		release()
		r.requireCurrent(2)
	},
	"database down": func(t *testing.T, r *replicas) {
		require.NoError(t, r.store.acquireLock(t.Context()))
		time.Sleep(20 * time.Second)
		require.Equal(t, listener.StateWaiting, r.active.Status().State)
		written := time.Now()
		r.write(1)
		time.Sleep(10 * time.Second)
		for _, l := range r.all() {
			s := l.Status()
			require.InDelta(t, time.Since(written), s.Behind, tick)
			require.ErrorContains(t, checkBriefly(t, l, time.Hour), "load the checkpoint")
			require.ErrorContains(t, catchUpWithin(t, l, time.Second), "load the checkpoint")
		}
		r.store.releaseLock()
		r.requireCurrent(2)
	},
	"server down": func(t *testing.T, r *replicas) {
		r.srv.Refuse()
		r.srv.Cut()
		time.Sleep(10 * time.Second)
		for _, l := range r.all() {
			require.GreaterOrEqual(t, l.Status().Behind, 10*time.Second)
			require.Error(t, checkBriefly(t, l, time.Hour))
			require.ErrorIs(t, catchUpWithin(t, l, time.Second), context.DeadlineExceeded)
		}
		r.srv.Accept()
		r.requireCurrent(1)
	},
}

// Every instance gives the same answers about the read model. The fast lane has each state with one source, and for the other
// sources the states in which they differ most.
func TestEachInstanceKnowsTheReadModel(t *testing.T) {
	for protocol, version := range map[string]string{"TCP": "", "gRPC": "26.1"} {
		for name, source := range probedSources() {
			for state, test := range probedStates {
				cannotLag := state == "server lags" && source.hold == nil
				lacksIndexes := source.needsGRPC && version == ""
				isRepetition := version != "" && !source.needsGRPC && name != "Category"
				isMainState := state == "rebuilding" || state == "server lags"
				isMainCase := isMainState || name == "$ce- with Where"
				if cannotLag || lacksIndexes || testenv.ByLane(isRepetition || !isMainCase, false) {
					continue
				}
				t.Run(protocol+"/"+name+"/"+state, func(t *testing.T) {
					t.Setenv(string(testenv.GRPC), version)
					source := source
					synctest.Test(t, func(t *testing.T) {
						if state == "holding" {
							source.cfg.OnFailure = listener.RetryThenHold(1)
						}
						r := newReplicas(t, source)
						r.start()
						defer func() { assert.NoError(t, r.stop()) }()
						r.write(1)
						r.requireCurrent(1)
						test(t, r)
					})
				})
			}
		}
	}
}

func newReplicas(t *testing.T, source probedSource) *replicas {
	t.Helper()
	opts := []eventstoretest.Option{eventstoretest.InMemory()}
	if source.cfg.Stream != eventstore.AllStreams { // when links enter the log is a matter of chance
		opts = append(opts, eventstoretest.Projections())
	}
	srv := eventstoretest.Run(t, opts...)
	serveUserIndex(srv)
	r := &replicas{probedSource: source, t: t, srv: srv, client: srv.Client(t), store: newLeasedTxStore()}
	r.cfg.Name, r.cfg.Store, r.cfg.Backoff = "l", lockableStore{r.store}, constant
	for _, l := range []**listener.Listener{&r.active, &r.standby, &r.observer} {
		var err error
		*l, err = listener.New(r.client, r.cfg, r.handle)
		require.NoError(t, err)
	}
	return r
}
