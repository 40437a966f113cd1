package listener_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// pod runs a release, and starts its process again whenever that ends.
type pod struct {
	release  *release
	listener atomic.Pointer[listener.Listener]
	process  atomic.Pointer[crashableProcess]
	stop     func()
}

func (m *people) startPod(r *release) *pod {
	ctx, cancel := context.WithCancel(m.t.Context())
	p := &pod{release: r}
	var running sync.WaitGroup
	p.stop = func() {
		cancel()
		running.Wait()
	}
	prepare := func() {
		process := m.newProcess()
		p.process.Store(process)
		p.listener.Store(m.newListener(r, process, false))
	}
	prepare()
	running.Go(func() {
		for {
			err := p.listener.Load().Run(ctx)
			if err != nil {
				m.logf("a process has ended: %v", err)
			}
			ended := pause.For(ctx, 10*time.Second)
			if ended != nil {
				return
			}
			if p.process.Load().isDead.Load() {
				prepare()
			}
		}
	})
	return p
}

// crash kills the process, and returns when the next one runs.
func (p *pod) crash() {
	dead := p.process.Load()
	_ = dead.kill()
	for p.process.Load() == dead {
		time.Sleep(time.Second)
	}
	time.Sleep(time.Second)
}

// awaitReady is the readiness probe of the manual. It returns a rejection once that has lasted for a while.
//
// It waits as long as the manual's Deployment does. A new pod that is stuck on a poison event returns the lease to the slow old pods,
// and each of those gives way only once in ten minutes. That can happen more than once, because poison events keep arriving.
func (p *pod) awaitReady() (err error) {
	for startedAt := time.Now(); time.Since(startedAt) < time.Hour; time.Sleep(15 * time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		err = p.listener.Load().CatchUp(ctx)
		cancel()
		if err == nil || errors.Is(err, listener.ErrHeld) {
			return nil
		}
		if errors.Is(err, eventstore.ErrArgument) && time.Since(startedAt) > time.Minute {
			break
		}
	}
	return err
}

// newProcess has no faults of its own, because TestPartitionsUnderFire covers those.
func (m *people) newProcess() *crashableProcess {
	calm := newLuck(0, 1)
	calm.isCalm.Store(true)
	return newCrashableProcess(m.srv.Client(m.t), calm)
}

// job returns a listener of the current release that never runs.
func (m *people) job() *listener.Listener { return m.newListener(m.current, m.newProcess(), true) }

func (m *people) newListener(r *release, process *crashableProcess, isJob bool) *listener.Listener {
	var base listener.Store = lateStore{m.db, m}
	if !r.isTx() {
		base = listener.StreamStore(process.client, "checkpoint-")
	}
	var store listener.TxStore[*txData] = crashableLeaser{crashableStore{base, process}}
	switch {
	case m.bug == patchesWithoutLease && isJob:
		store = crashableStore{base, process}
	case m.bug == forgetsTheKey && r.isTx():
		m.db.locked(m.t, func() {
			state, _ := checkpoints.Decode(m.db.data.checkpoints["l"])
			if state.Key != "" {
				state.Key = ""
				m.db.data.checkpoints["l"] = state.Encode()
			}
		})
	}
	return m.newListenerOn(store, r, process)
}

func (m *people) newListenerOn(store listener.TxStore[*txData], r *release, process *crashableProcess) *listener.Listener {
	takeTime := func(ctx context.Context) {
		if r.isSlow.Load() {
			listener.AfterCommit(ctx, func() { time.Sleep(time.Duration(max(r.cfg.Partitions, 1)) * 2 * eventEvery) }) // the database stays free
		}
	}
	var l *listener.Listener
	var err error
	if r.isTx() {
		l, err = txKinds[r.kind](process.client, r.cfg, store, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			takeTime(ctx)
			return applyOrder(tx, e.Event, false)
		})
	} else {
		cfg := r.cfg
		cfg.Store = store
		l, err = kinds[r.kind](process.client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			takeTime(ctx)
			return process.call(ctx, func(ctx context.Context) error {
				return m.changeRows(ctx, func(tx *txData) error { return applyOrder(tx, e.Event, true) })
			})
		})
	}
	require.NoError(m.t, err)
	return l
}

// applyOrder is the handler. Without transactions, it does not list an event twice.
func applyOrder(tx *txData, e *eventstore.Event, isIdempotent bool) error {
	failsUntil, _ := strconv.ParseInt(e.Type, 10, 64)
	if time.Now().Unix() < failsUntil {
		return errors.New("poison")
	}
	if isNoise(e) {
		return nil
	}
	number := fmt.Sprint(e.Number)
	isRepeated := isIdempotent && slices.Contains(strings.Fields(tx.values[e.Stream]), number)
	if !isRepeated {
		tx.values[e.Stream] += " " + number
	}
	tx.values["last "+e.Stream] = number
	return nil
}
