package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
)

// loadsOf returns the last parts of the names of the cases. The first part is the kind of the storage.
func loadsOf(kind string) []string {
	loads := []string{"hot", "hot+snapshots", "cold", "cold+snapshots", "load"}
	if kind == "server" {
		loads = append(loads, hotScope)
	}
	return loads
}

func caseNames() (names []string) {
	for _, k := range kinds {
		for _, load := range loadsOf(k.name) {
			names = append(names, k.name+"/"+load)
		}
	}
	return names
}

// hotScope is the load hot with package atomicstore, which needs a server.
const hotScope = "hot-scope"

// sizes says how much work the cases have. The flags explain the fields.
type sizes struct {
	hot                      time.Duration
	rounds, accounts, events int
}

// opener returns a program that has just started, and works with the accounts in a storage.
type opener func(s storage, snapshots bool) program

type library struct {
	name string
	open opener
}

func librariesOf(load string) [2]library {
	if load == hotScope {
		return [2]library{{"atomicstore", openAtomicstore}, {"hallgren", openHallgren}}
	}
	return [2]library{{"eventsrc", openEventsrc}, {"hallgren", openHallgren}}
}

type program interface {
	// withdraw loads an account, checks its balance and stores an event.
	withdraw(ctx context.Context, account string, cents int64) error
	balance(ctx context.Context, account string) (cents int64, err error)
	saveSnapshot(ctx context.Context, account string) error
}

// The events of an account, and its value. Both libraries store the events under the names of their types.
type (
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
	Balance   struct{ Cents int64 }
)

const (
	category      = "Account"
	callers       = 64
	seeded        = 50  // events of each account before the commands
	snapshotEvery = 100 // events
	deposit       = 1_000_000
)

var errFunds = errors.New("not enough money")

// measure runs a load with a new storage, and checks the balance or the number of stored events.
func measure(
	ctx context.Context, openStorage func(context.Context) (storage, error), load string, open opener, size sizes, profile string,
) (r contend.Result, err error) {
	load, _, snapshots := strings.Cut(load, "+")
	s, err := openStorage(ctx)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	accounts, events, limit, end := 1, seeded, math.MaxInt, time.Time{}
	switch load {
	case "cold":
		accounts, limit = size.accounts, size.accounts
	case "load":
		events = size.events
	}
	seeder := open(s, snapshots)
	if _, err := parallel(accounts, end, func(i int) error { return seed(ctx, s, seeder, strconv.Itoa(i), events, snapshots) }); err != nil {
		return r, fmt.Errorf("prepare: %w", err)
	}
	p := open(s, snapshots)
	runtime.GC()
	stop, err := contend.StartProfile(profile)
	if err != nil {
		return r, err
	}
	before, start := contend.Used(), time.Now()
	if load == "load" {
		var cents int64
		if cents, err = p.balance(ctx, "0"); err == nil && cents != int64(events)*deposit {
			err = fmt.Errorf("expected the balance %d, got %d", events*deposit, cents)
		}
		r.Ops = int64(events)
	} else {
		if load == "hot" || load == hotScope {
			end = start.Add(size.hot)
		}
		r.Ops, err = parallel(limit, end, func(i int) error { return p.withdraw(ctx, strconv.Itoa(i%accounts), 1) })
		events += int(r.Ops) / accounts
	}
	r.Elapsed, r.Cost = time.Since(start), contend.Used().Since(before)
	stop()
	if err != nil {
		return r, err
	}
	_, err = parallel(accounts, time.Time{}, func(i int) error {
		page, err := s.events.ReadPage(ctx, category+"-"+strconv.Itoa(i), 0, 1)
		if err == nil && page.Last != int64(events)-1 {
			err = fmt.Errorf("expected %d events in the account %d, got %d", events, i, page.Last+1)
		}
		return err
	})
	return r, err
}

// seed stores an account with its first events.
func seed(ctx context.Context, s storage, p program, account string, events int, snapshot bool) error {
	for left := events; left > 0; {
		batch := make([]eventstore.EventData, min(left, 1000))
		for i := range batch {
			batch[i] = eventstore.EventData{Type: "Deposited", JSON: true, Data: fmt.Appendf(nil, `{"Cents":%d}`, deposit)}
		}
		if _, err := s.events.Append(ctx, category+"-"+account, eventstore.Any, batch); err != nil {
			return err
		}
		left -= len(batch)
	}
	if snapshot {
		return p.saveSnapshot(ctx, account)
	}
	return nil
}

// parallel calls f with the numbers below n, until the time end if there is one. Each caller makes at least one call,
// also if a busy machine starts it after the end.
func parallel(n int, end time.Time, f func(i int) error) (done int64, err error) {
	var next, succeeded atomic.Int64
	var all sync.WaitGroup
	failed := make(chan error, callers)
	for range callers {
		all.Go(func() {
			for first := true; first || end.IsZero() || time.Now().Before(end); first = false {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if err := f(i); err != nil {
					failed <- err
					return
				}
				succeeded.Add(1)
			}
		})
	}
	all.Wait()
	close(failed)
	return succeeded.Load(), <-failed // nil if there was no error
}
