package bank

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// audit compares the stored events with the calls, and with the balances that the processes have in memory.
func audit(ctx context.Context, processes []*process, calls [][]call) (map[string]int, error) {
	books := make(map[string][]entry)
	stored := make(map[string]map[string]int64) // the number of the event, by call and account
	var total int64
	for i := range accounts {
		key, balance := strconv.Itoa(i), int64(0)
		for e, err := range processes[0].stream.Events(ctx, key, eventstore.Start) {
			if err != nil {
				return nil, err
			}
			_, isKnown := stored[e.Value.Call][key]
			switch {
			case isKnown:
				return nil, fmt.Errorf("the call %s is stored twice in the account %s", e.Value.Call, key)
			case e.Value.Before != balance:
				return nil, fmt.Errorf("the call %s has decided on the balance %d, but it was %d", e.Value.Call, e.Value.Before, balance)
			case balance+e.Value.Cents < 0:
				return nil, fmt.Errorf("the call %s has overdrawn the account %s", e.Value.Call, key)
			case stored[e.Value.Call] == nil:
				stored[e.Value.Call] = make(map[string]int64)
			}
			balance, books[key], stored[e.Value.Call][key] = balance+e.Value.Cents, append(books[key], e.Value), e.Event.Number
		}
		for _, p := range processes {
			if now, err := p.balances.Get(ctx, key); err != nil || now.Value != balance {
				return nil, errors.Join(fmt.Errorf("a process has %d in the account %s, but the events give %d", now.Value, key, balance), err)
			}
		}
		total += balance
	}
	counts := make(map[string]int)
	for _, c := range slices.Concat(calls...) {
		outcome, err := c.check(stored[c.id], processes[0].cfg)
		if err != nil {
			return nil, fmt.Errorf("the call %s: %w", c.id, err)
		}
		for _, cents := range c.cents {
			if len(stored[c.id]) > 0 {
				total -= cents // the two of a transfer cancel out
			}
		}
		counts[outcome]++
	}
	if total != 0 {
		return nil, fmt.Errorf("the total differs by %d from the deposits and withdrawals", total)
	}
	return counts, checkOrder(books, stored)
}

// check compares the result of a call with the numbers of its stored events.
func (c call) check(numbers map[string]int64, cfg *Config) (outcome string, err error) {
	switch {
	case len(numbers) > 0 && len(numbers) != len(c.cents):
		return "", fmt.Errorf("it is stored in part: %v", numbers)
	case eventstore.MaybeApplied(c.err):
		return "unknown", nil
	case c.err != nil && len(numbers) > 0:
		return "", fmt.Errorf("it is stored, but its error was: %w", c.err)
	case errors.Is(c.err, errFunds):
		return "refused", nil
	case errors.Is(c.err, eventsrc.ErrTooManyConflicts):
		return "too many conflicts", nil
	case errors.Is(c.err, context.DeadlineExceeded), c.err != nil && cfg.IsFault != nil && cfg.IsFault(c.err):
		return "failed", nil
	case c.err != nil:
		return "", c.err
	}
	want := make(map[string]int64)
	for _, token := range c.tokens {
		want[token.Stream[len(token.Stream)-1:]] = token.Sequence
	}
	if len(numbers) == 0 || !maps.Equal(want, numbers) {
		return "", fmt.Errorf("it has succeeded with the tokens %v, but its events are %v", c.tokens, numbers)
	}
	return "stored", nil
}

// checkOrder looks for one order of all calls in which each has seen exactly the calls before it.
func checkOrder(books map[string][]entry, stored map[string]map[string]int64) error {
	after, waitsFor := make(map[string][]string), make(map[string]int)
	order := func(first, second string) {
		if first != second {
			after[first] = append(after[first], second)
			waitsFor[second]++
		}
	}
	for _, book := range books {
		for i, e := range book {
			if i > 0 {
				order(book[i-1].Call, e.Call)
			}
			for key, sequence := range e.Seen {
				if sequence >= 0 {
					order(books[key][sequence].Call, e.Call)
				}
				if int(sequence)+1 < len(books[key]) {
					order(e.Call, books[key][sequence+1].Call)
				}
			}
		}
	}
	ready := slices.DeleteFunc(slices.Collect(maps.Keys(stored)), func(id string) bool { return waitsFor[id] > 0 })
	for i := 0; i < len(ready); i++ {
		for _, next := range after[ready[i]] {
			if waitsFor[next]--; waitsFor[next] == 0 {
				ready = append(ready, next)
			}
		}
	}
	if len(ready) < len(stored) {
		return errors.New("the calls have no serial order: one has decided on an account that had changed")
	}
	return nil
}
