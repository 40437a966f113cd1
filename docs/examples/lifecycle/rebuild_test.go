package lifecycle_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// openAccounts is a read model with a row for each open account, and with totals.
type openAccounts struct {
	rows  map[string]int64
	count int
	cents int64
}

// handle ignores an event whose row is missing. For a closing event, it subtracts what the row has added to the totals,
// so they are right whichever earlier events a scavenge has kept.
func (m *openAccounts) handle(key string, event AccountEvent) {
	if _, ok := event.(Opened); ok {
		m.rows[key] = 0
		m.count++
		return
	}

	cents, ok := m.rows[key]
	if !ok {
		return
	}

	switch e := event.(type) {
	case Deposited:
		m.rows[key] += e.Cents
		m.cents += e.Cents
	case Withdrawn:
		m.rows[key] -= e.Cents
		m.cents -= e.Cents
	case Closed, MovedOut:
		delete(m.rows, key)
		m.count--
		m.cents -= cents
	}
}

func rebuild(events []AccountEvent) openAccounts {
	m := openAccounts{rows: map[string]int64{}}
	for _, e := range events {
		m.handle("7", e)
	}
	return m
}

func TestAfterAScavengeARebuildGetsOnlyTheClosingEvent(t *testing.T) {
	ctx := t.Context()
	p := start(t, eventstoretest.Run(t, eventstoretest.ForceEmbedded()), config{})
	fund(t, p.accounts)
	require.NoError(t, deleteAccount(ctx, p.accounts))
	_, err := p.client.Scavenge(ctx)
	require.NoError(t, err)

	var kept []AccountEvent
	for e, err := range typed.Events(accountEvents, p.client.ReadAll(ctx, eventstore.Start, eventstore.Category("account"))) {
		require.NoError(t, err)
		kept = append(kept, e.Value)
	}
	require.Equal(t, []AccountEvent{Closed{}}, kept)
	require.Equal(t, rebuild(nil), rebuild(kept))
}

// A real server can skip chunks, and so keep any of the earlier events. Only after Delete is it sure to keep the last one.
func TestARebuildIsRightIfTheScavengeKeepsTheClosingEvent(t *testing.T) {
	earlier := []AccountEvent{Opened{Owner: "Ann"}, Deposited{Cents: 100}, Withdrawn{Cents: 30}}
	for subset := range 1 << len(earlier) {
		var kept []AccountEvent
		for i, e := range earlier {
			if subset&(1<<i) != 0 {
				kept = append(kept, e)
			}
		}
		require.Equal(t, rebuild(nil), rebuild(append(kept, Closed{})), "%v", kept)
		require.Equal(t, rebuild(nil), rebuild(append(kept, MovedOut{To: "wallet-7", Cents: 70})), "%v", kept)
	}

	afterHardDelete := rebuild(earlier[:1])
	require.Equal(t, 1, afterHardDelete.count)
}
