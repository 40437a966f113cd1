package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// account is an account in the read model.
type account struct {
	Balance     int64 `json:"balance"`
	Deposits    int64 `json:"deposits"`
	Withdrawals int64 `json:"withdrawals"`
	Movements   int   `json:"movements"`
	Events      int   `json:"events"`
	Closed      bool  `json:"closed"`
}

func (a *account) apply(eventType string, m movement) {
	a.Events++
	switch eventType {
	case closed:
		a.Closed = true
	case deposited:
		a.Balance += m.Amount
		a.Deposits += m.Amount
		a.Movements++
	case withdrawn:
		a.Balance -= m.Amount
		a.Withdrawals += m.Amount
		a.Movements++
	}
}

// balances is the in-memory read model, keyed by account name.
type balances map[string]*account

// follow applies the events of all accounts to the read model, and returns once it has applied p.Events of them.
func (b balances) follow(ctx context.Context, client *eventstore.Client, p plan) error {
	l, err := b.newListener(client, p)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func (b balances) newListener(client *eventstore.Client, p plan) (*listener.Listener, error) {
	var l *listener.Listener
	handled := 0
	cfg := listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category(p.Category)}
	l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
		var m movement
		if err := e.Event.Decode(&m); err != nil {
			return err
		}

		if b[m.Account] == nil {
			b[m.Account] = new(account)
		}
		b[m.Account].apply(e.Event.Type, m)

		handled++
		if handled == p.Events {
			l.Stop()
		}
		return nil
	})
	return l, err
}

func (b balances) accounts() (map[string]*account, error) { return b, nil }

// report prints the table of accounts. It returns an error if the balances do not match the deposits and withdrawals.
func report(out io.Writer, accounts map[string]*account, events int) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "account\tmovements\tbalance\tstate\t")

	var all account
	for _, name := range slices.Sorted(maps.Keys(accounts)) {
		a := accounts[name]
		state := "open"
		if a.Closed {
			state = "closed"
		}
		fmt.Fprintf(table, "%s\t%d\t%s\t%s\t\n", name, a.Movements, cents(a.Balance), state)
		all.Balance += a.Balance
		all.Deposits += a.Deposits
		all.Withdrawals += a.Withdrawals
		all.Events += a.Events
	}
	if err := table.Flush(); err != nil {
		return err
	}

	if all.Balance != all.Deposits-all.Withdrawals || all.Events != events {
		return fmt.Errorf("the sum of the balances is %s after %d events, want %s after %d events",
			cents(all.Balance), all.Events, cents(all.Deposits-all.Withdrawals), events)
	}
	_, err := fmt.Fprintf(out, "\nsum %s = deposits %s - withdrawals %s\n",
		cents(all.Balance), cents(all.Deposits), cents(all.Withdrawals))
	return err
}

// cents formats an amount in cents, such as 1250, as 12.50.
func cents(n int64) string { return fmt.Sprintf("%d.%02d", n/100, n%100) }

func rate(n int, d time.Duration) string {
	d = max(d, time.Millisecond) // a coarse clock, as on Windows, may not have moved
	return fmt.Sprintf("%.0f events/s", float64(n)/d.Seconds())
}
