// Package bank is a randomized test of eventsrc.Transact for any storage. Several processes move money between a few accounts.
// Afterwards the stored events must agree with what each caller was told.
package bank

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// Config describes a run.
type Config struct {
	Seed      uint64
	Processes []eventsrc.Storage // with the same events. Each has its own views and four callers
	Calls     int                // of each caller
	Slow      time.Duration      // how long a slow function takes
	// IsFault reports whether the faults of the test explain an error. With nil, only conflicts and timeouts do.
	IsFault func(error) bool
	// Calm is called when all calls have returned, and ends the faults. It may be nil.
	Calm func()
}

const (
	accounts = 4
	opening  = 100
	callers  = 4
)

// entry is the only type of event.
type entry struct {
	Call  string
	Cents int64
	// Before is the balance that the decision has seen. Seen has the sequence of each other account that it has used.
	Before int64
	Seen   map[string]int64
}

var (
	entries  = typed.NewRegistry[entry](typed.JSON[entry]("entry"))
	errFunds = errors.New("not enough money")
)

// call is what a caller has asked for and was told.
type call struct {
	id     string
	cents  map[string]int64 // by account
	tokens []eventsrc.Token
	err    error
}

type process struct {
	cfg      *Config
	storage  eventsrc.Storage
	stream   *eventsrc.Stream[entry]
	balances *eventsrc.View[entry, int64]
}

func newProcess(cfg *Config, storage eventsrc.Storage, category string) *process {
	stream := eventsrc.NewStream(storage, category, entries)
	return &process{cfg, storage, stream, eventsrc.NewView(stream, eventsrc.ViewConfig[entry, int64]{
		Evolve:    func(cents int64, e typed.Event[entry]) int64 { return cents + e.Value.Cents },
		Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 7, Logger: slog.New(slog.DiscardHandler),
	})}
}

// Run runs the bank in the category "bank<seed>". It returns how many calls had each outcome, and an error if a rule is broken.
func Run(ctx context.Context, cfg Config) (map[string]int, error) {
	var processes []*process
	for _, storage := range cfg.Processes {
		processes = append(processes, newProcess(&cfg, storage, fmt.Sprint("bank", cfg.Seed)))
	}
	calls := make([][]call, len(processes)*callers+1)
	for i := range accounts {
		c := processes[0].deposit(ctx, fmt.Sprint("open ", i), strconv.Itoa(i), opening, 0)
		calls[len(calls)-1] = append(calls[len(calls)-1], c)
	}
	var group sync.WaitGroup
	for i := range len(processes) * callers {
		group.Go(func() {
			rnd := rand.New(rand.NewPCG(cfg.Seed, uint64(i)))
			for n := range cfg.Calls {
				calls[i] = append(calls[i], randomCall(ctx, rnd, fmt.Sprint(i, ".", n), processes[i%len(processes)], processes))
			}
		})
	}
	if group.Wait(); cfg.Calm != nil {
		cfg.Calm()
	}
	return audit(ctx, processes, calls)
}

func randomCall(ctx context.Context, rnd *rand.Rand, id string, p *process, all []*process) call {
	order, cents := rnd.Perm(accounts), 1+rnd.Int64N(opening)
	from, to, witness := strconv.Itoa(order[0]), strconv.Itoa(order[1]), strconv.Itoa(order[2])
	var delay time.Duration
	if rnd.IntN(10) == 0 {
		delay = p.cfg.Slow
	}
	limit := 5 * time.Minute
	if rnd.IntN(8) == 0 {
		limit = time.Duration(rnd.Int64N(int64(p.cfg.Slow) + 1))
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	switch rnd.IntN(6) {
	case 0:
		return p.deposit(limited, id, from, cents-opening/2, delay)
	case 1: // the call is repeated in any process, whatever its result is
		request := eventsrc.RequestID(fmt.Sprint(p.cfg.Seed, "/", id)) // runs with other seeds can share the storage
		first := p.transfer(limited, id, from, to, "", cents, delay, request)
		second := all[rnd.IntN(len(all))].transfer(ctx, id, from, to, "", cents, 0, request)
		if second.err != nil && (first.err == nil && !errors.Is(second.err, errFunds) || eventstore.MaybeApplied(first.err)) {
			return first
		}
		return second
	case 2:
		return p.transfer(limited, id, from, to, witness, cents, delay)
	}
	return p.transfer(limited, id, from, to, "", cents, delay)
}

// deposit is an Update of one account. Negative cents are a withdrawal.
func (p *process) deposit(ctx context.Context, id, key string, cents int64, delay time.Duration) call {
	after, err := p.balances.Update(ctx, key, func(balance int64) ([]entry, error) {
		if time.Sleep(delay); balance+cents < 0 {
			return nil, errFunds
		}
		return []entry{{Call: id, Cents: cents, Before: balance}}, nil
	})
	return call{id, map[string]int64{key: cents}, []eventsrc.Token{after.Token()}, err}
}

// transfer moves money. It also reads the account witness, unless that is empty.
func (p *process) transfer(ctx context.Context, id, from, to, witness string, cents int64, delay time.Duration, opts ...eventsrc.WriteOption) call {
	result, err := eventsrc.Transact(ctx, p.storage, func(tx *eventsrc.Tx) error {
		balance, seen := make(map[string]int64), make(map[string]int64)
		for _, key := range []string{from, witness, to} {
			if key == "" {
				continue
			}
			state, err := p.balances.Read(tx, key)
			if err != nil {
				return err
			}
			balance[key], seen[key] = state.Value, state.Sequence
		}
		if time.Sleep(delay); balance[from] < cents {
			return errFunds
		}
		p.balances.Emit(tx, from, entry{id, -cents, balance[from], seen})
		p.balances.Emit(tx, to, entry{id, cents, balance[to], seen})
		return nil
	}, opts...)
	return call{id, map[string]int64{from: -cents, to: cents}, result.Tokens, err}
}
