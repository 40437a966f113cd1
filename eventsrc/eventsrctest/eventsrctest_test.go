package eventsrctest_test

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/eventsrctest"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Opened       struct {
		Owner string
		Since time.Time
	}
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
	Closed    struct{} // is not registered

	Account struct {
		Owner string
		Cents int64
	}
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}
func (Closed) accountEvent()    {}

var accountEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"), typed.JSON[Deposited]("money-deposited"), typed.JSON[Withdrawn]("money-withdrawn"),
)

func evolve(a Account, e typed.Event[AccountEvent]) Account {
	switch e := e.Value.(type) {
	case Opened:
		a.Owner = e.Owner
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	}
	return a
}

var accounts = eventsrc.NewView(
	eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents), eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve},
)

var errFunds = errors.New("not enough money")

func withdraw(cents int64) func(Account) ([]AccountEvent, error) {
	return func(a Account) ([]AccountEvent, error) {
		if a.Cents < cents {
			return nil, fmt.Errorf("%w: %s has %d", errFunds, a.Owner, a.Cents)
		}
		return []AccountEvent{Withdrawn{cents}}, nil
	}
}

func store(events ...AccountEvent) func(Account) ([]AccountEvent, error) {
	return func(Account) ([]AccountEvent, error) { return events, nil }
}

func TestDecisions(t *testing.T) {
	account := eventsrctest.For(t, accounts).Given(Opened{Owner: "Ann"}, Deposited{500})
	account.When(withdraw(100)).Then(Withdrawn{100})
	account.When(withdraw(600)).ThenError(errFunds)
	account.Given(Deposited{100}).When(withdraw(600)).Then(Withdrawn{600})
	account.When(store()).Then()
	eventsrctest.For(t, accounts).When(withdraw(1)).ThenError(errFunds)

	errOpen := errors.New("the account is open")
	open := func(now eventsrc.State[Account]) ([]AccountEvent, error) {
		if now.Status == eventsrc.StatusValue {
			return nil, errOpen
		}
		return []AccountEvent{Opened{Owner: "Bob"}}, nil
	}
	account.WhenState(open).ThenError(errOpen)
	eventsrctest.For(t, accounts).WhenState(open).Then(Opened{Owner: "Bob"})

	// The clock of the computer has a part that JSON does not store.
	now := time.Now()
	eventsrctest.For(t, accounts).When(store(Opened{Since: now})).Then(Opened{Since: now})
}

func TestDecisionsOfAViewWithOtherKeys(t *testing.T) {
	owners := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "bank", accountEvents), eventsrc.ViewConfig[AccountEvent, int]{
		StreamKey: func(string) string { return "all" },
		Keys: func(e typed.Event[AccountEvent]) []string {
			if e, ok := e.Value.(Opened); ok {
				return []string{e.Owner}
			}
			return nil
		},
		Evolve: func(n int, _ typed.Event[AccountEvent]) int { return n + 1 },
	})
	errOnlyOne := errors.New("each person has one account")
	open := func(owner string) func(int) ([]AccountEvent, error) {
		return func(n int) ([]AccountEvent, error) {
			if n > 0 {
				return nil, errOnlyOne
			}
			return []AccountEvent{Opened{Owner: owner}}, nil
		}
	}
	past := []AccountEvent{Opened{Owner: "Ann"}, Deposited{5}}
	eventsrctest.ForKey(t, owners, "Ann").Given(past...).When(open("Ann")).ThenError(errOnlyOne)
	eventsrctest.ForKey(t, owners, "Bob").Given(past...).When(open("Bob")).Then(Opened{Owner: "Bob"})
}

// failing is a test that is expected to fail.
type failing struct {
	testing.TB
	message string
}

func (f *failing) Errorf(format string, args ...any) { f.message += fmt.Sprintf(format, args...) }
func (f *failing) FailNow()                          { runtime.Goexit() }

func TestWrongExpectationsFail(t *testing.T) {
	type test = eventsrctest.Test[AccountEvent, Account]
	for name, c := range map[string]struct {
		run      func(account test)
		messages []string
	}{
		"another event": {
			func(account test) { account.When(withdraw(100)).Then(Withdrawn{101}) },
			[]string{"-  Cents: (int64) 101", "+  Cents: (int64) 100"},
		},
		"another type": {
			func(account test) { account.When(withdraw(100)).Then(Deposited{100}) },
			[]string{"Deposited{Cents:100}", "Withdrawn{Cents:100}"},
		},
		"a missing event": {
			func(account test) { account.When(withdraw(100)).Then(Withdrawn{100}, Withdrawn{100}) },
			[]string{"the decision returned different events"},
		},
		"no event expected": {
			func(account test) { account.When(withdraw(100)).Then() },
			[]string{"Withdrawn{Cents:100}"},
		},
		"an error instead of events": {
			func(account test) { account.When(withdraw(600)).Then(Withdrawn{600}) },
			[]string{"not enough money: Ann has 500"},
		},
		"events instead of an error": {
			func(account test) { account.When(withdraw(100)).ThenError(errFunds) },
			[]string{"not enough money", "Withdrawn{Cents:100}"},
		},
		"another error": {
			func(account test) { account.When(withdraw(600)).ThenError(typed.ErrUnknownType) },
			[]string{"unknown event type", "not enough money: Ann has 500"},
		},
		"an event that is not registered": {
			func(account test) { account.When(store(Closed{})).Then(Closed{}) },
			[]string{"Closed"},
		},
		"a past event that is not registered": {
			func(account test) { account.Given(Closed{}).When(withdraw(100)).Then(Withdrawn{100}) },
			[]string{"store the past events", "Closed"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &failing{TB: t}
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				c.run(eventsrctest.For(f, accounts).Given(Opened{Owner: "Ann"}, Deposited{500}))
			}()
			<-ended
			for _, m := range c.messages {
				require.Contains(t, f.message, m)
			}
		})
	}
}

// Events that JSON cannot tell apart are refused, so a test cannot take them for equal.
func TestEventsThatLoseContent(t *testing.T) {
	type paid struct{ cents int }
	view := eventsrc.NewView(
		eventsrc.NewStream(eventsrc.Memory(), "invoice", typed.NewRegistry[paid](typed.JSON[paid]("paid"))),
		eventsrc.ViewConfig[paid, int]{Evolve: func(sum int, e typed.Event[paid]) int { return sum + e.Value.cents }},
	)
	_, err := view.Given(t.Context(), "1", nil, func(eventsrc.State[int]) ([]paid, error) { return []paid{{100}}, nil })
	require.ErrorContains(t, err, "the field cents would not be read back")
}
