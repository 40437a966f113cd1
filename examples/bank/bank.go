package main

import (
	"fmt"
	"math/rand/v2"

	"github.com/goeventstore/eventstore"
)

// The event types. All of them carry the same data, an account and an amount (see the type movement).
const (
	opened    = "opened"
	deposited = "deposited"
	withdrawn = "withdrawn"
	closed    = "closed"
)

// movement is the data of every event. Amounts are in cents.
type movement struct {
	Account string `json:"account"`
	Amount  int64  `json:"amount,omitempty"`
}

// bank generates a fixed number of random events. Accounts are never overdrawn, and an account is empty when it is
// closed.
type bank struct {
	random  *rand.Rand
	left    int     // how many events remain to be generated
	balance []int64 // in cents, for each account that has been opened
	// closing is the index of the account that the next events will empty and close, or -1.
	closing int
}

const accounts = 10

func newBank(seed uint64, events int) *bank {
	random := rand.New(rand.NewPCG(seed, 0)) // #nosec G404 -- the events must be reproducible from the seed
	return &bank{random: random, left: events, closing: -1}
}

func accountName(i int) string { return fmt.Sprintf("account-%02d", i+1) }

// next returns the next event and the name of its account. Call it at most as often as the count passed to newBank.
func (b *bank) next() (account string, e eventstore.EventData) {
	b.left--
	if i := len(b.balance); i < accounts {
		b.balance = append(b.balance, 0)
		return b.event(opened, i, 0)
	}

	// With only this event and one more to generate, pick an account to empty and then close.
	if b.closing < 0 && b.left == 1 {
		b.closing = len(b.balance) - 1
	}
	if i := b.closing; i >= 0 {
		if amount := b.balance[i]; amount > 0 {
			return b.event(withdrawn, i, -amount)
		}
		b.closing = -1
		return b.event(closed, i, 0)
	}

	i := b.random.IntN(len(b.balance))
	amount := 1 + b.random.Int64N(10_000)
	if amount <= b.balance[i] && b.random.IntN(2) == 0 {
		return b.event(withdrawn, i, -amount)
	}
	return b.event(deposited, i, 1+b.random.Int64N(10_000))
}

// event adds change to the balance of account i, and returns the account's name and an event that records the change.
func (b *bank) event(eventType string, i int, change int64) (account string, e eventstore.EventData) {
	b.balance[i] += change
	account = accountName(i)
	return account, eventstore.JSONEvent(eventType, movement{Account: account, Amount: max(change, -change)})
}
