package listener_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// luck makes the random decisions of the processes in a seeded test.
type luck struct {
	rarity int // divides the rate of faults
	isCalm atomic.Bool

	mu     sync.Mutex
	random *rand.Rand
}

func newLuck(seed uint64, rarity int) *luck {
	return &luck{rarity: rarity, random: rand.New(rand.NewPCG(seed, 2))}
}

func (l *luck) intN(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.random.IntN(n)
}

func (l *luck) oneIn(n int) bool { return !l.isCalm.Load() && l.intN(n*l.rarity) == 0 }

var errKilled = errors.New("the process was killed")

// crashableProcess runs a listener, and can hang or die.
type crashableProcess struct {
	*listener.Listener
	luck   *luck
	client *eventstore.Client
	isDead atomic.Bool
	ended  chan struct{}

	mu        sync.Mutex
	hangsTo   time.Time
	delayedTo time.Time // the end of the last hang or slow call
}

func newCrashableProcess(c *eventstore.Client, l *luck) *crashableProcess {
	return &crashableProcess{luck: l, client: c, ended: make(chan struct{})}
}

func (p *crashableProcess) kill() error {
	p.isDead.Store(true)
	_ = p.client.Close()
	return errKilled
}

// hang freezes all calls of the store, and the handlers that call thaw.
func (p *crashableProcess) hang(d time.Duration) {
	p.recordDelay(d)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hangsTo = time.Now().Add(d)
}

func (p *crashableProcess) recordDelay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Until(p.delayedTo) < d {
		p.delayedTo = time.Now().Add(d)
	}
}

func (p *crashableProcess) wasDelayedSince(t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.delayedTo.Before(t)
}

// thaw waits until the process does not hang.
func (p *crashableProcess) thaw() (hasWaited bool) {
	for {
		p.mu.Lock()
		left := time.Until(p.hangsTo)
		p.mu.Unlock()
		if left <= 0 {
			return hasWaited
		}
		time.Sleep(left)
		hasWaited = true
	}
}

// call changes the store. The call can be slow, and the process can die or miss the reply on either side of it.
func (p *crashableProcess) call(ctx context.Context, f func(context.Context) error) error {
	const slowCall = 20 * time.Second
	if p.luck.oneIn(60) {
		p.recordDelay(slowCall)
		time.Sleep(slowCall)
	}
	if p.thaw() { // a process that wakes up can send a request before its timers fire
		ctx = context.WithoutCancel(ctx)
	}
	if p.isDead.Load() || p.luck.oneIn(150) {
		return p.kill()
	}
	err := f(ctx)
	switch {
	case p.luck.oneIn(150):
		return p.kill()
	case err == nil && p.luck.oneIn(60):
		return errors.New("the reply was lost")
	}
	return err
}

// crashableStore is how a process sees a store.
type crashableStore struct {
	store   listener.Store
	process *crashableProcess
}

func (s crashableStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	s.process.thaw()
	return s.store.Load(ctx, name)
}

func (s crashableStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.process.call(ctx, func(ctx context.Context) error { return s.store.Save(ctx, name, at) })
}

// txFunc is the callback of InTx.
type txFunc = func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)

func (s crashableStore) InTx(ctx context.Context, name string, do txFunc) error {
	return s.process.call(ctx, func(ctx context.Context) error { return s.store.(listener.TxStore[*txData]).InTx(ctx, name, do) })
}

type crashableLeaser struct{ crashableStore }

func (s crashableLeaser) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	s.process.thaw()
	lease, err := s.store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return crashableLease{crashableStore{lease, s.process}, lease}, nil
}

type crashableLease struct {
	crashableStore
	lease listener.Lease
}

func (l crashableLease) Renew(ctx context.Context) error { return l.process.call(ctx, l.lease.Renew) }

func (l crashableLease) Release(ctx context.Context) error {
	return l.process.call(ctx, l.lease.Release)
}

// lastRelease can handle all events.
const lastRelease = 4

// listEvent adds an event to its row. Its type is "KEY INDEX RELEASE". Without transactions, it ignores a repetition.
func listEvent(tx *txData, e *eventstore.ResolvedEvent, release int, isIdempotent bool) error {
	fields := strings.Fields(e.Event.Type)
	needed, _ := strconv.Atoi(fields[2])
	if isIdempotent && slices.Contains(strings.Fields(tx.values[fields[0]]), fields[1]) {
		return nil
	}
	tx.values[fields[0]] += " " + fields[1] // before the failure, which must undo it
	if needed > release {
		return errors.New("poison")
	}
	return nil
}
