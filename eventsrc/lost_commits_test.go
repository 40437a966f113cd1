package eventsrc_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// failingOver is a database whose standby takes over without the last commits.
type failingOver struct{ eventsrc.Storage }

func TestAProcessNeedsNoRestartAfterItsDatabaseHasLostCommits(t *testing.T) {
	for _, others := range []int64{0, 1, 2} {
		for name, option := range map[string]func(string) eventsrc.WriteOption{"Once": eventsrc.Once, "RequestID": eventsrc.RequestID} {
			synctest.Test(t, func(t *testing.T) {
				db, standby := &failingOver{eventsrc.Memory()}, eventsrc.Memory()
				_, accounts := newAccounts(db, accountConfig{})
				deposit := func(v *eventsrc.View[AccountEvent, Account], id string, cents int64) eventsrc.State[Account] {
					s, err := v.Update(t.Context(), "7", func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{cents}}, nil }, option(id))
					require.NoError(t, err, name)
					return s
				}

				deposit(accounts, "kept", 1)
				page, err := db.ReadPage(t.Context(), "account-7", 0, 1)
				require.NoError(t, err)
				kept := page.Events[0].Event
				_, err = standby.Append(t.Context(), "account-7", eventstore.NoStream,
					[]eventstore.EventData{{ID: kept.ID, Type: kept.Type, JSON: true, Data: kept.Data, Metadata: kept.Metadata}})
				require.NoError(t, err)
				deposit(accounts, "lost", 10)

				db.Storage = standby
				_, other := newAccounts(standby, accountConfig{})
				for i := range others {
					deposit(other, string(rune('a'+i)), 100)
				}
				time.Sleep(2 * time.Second) // for so long, a cached state is trusted

				again := deposit(accounts, "lost", 10)
				require.False(t, again.Repeated, "%s, %d others", name, others)
				require.Equal(t, 11+100*others, again.Value.Cents, "%s, %d others", name, others)
				require.Equal(t, others > 0, deposit(accounts, "a", 100).Repeated, "%s, %d others", name, others)
			})
		}
	}
}
