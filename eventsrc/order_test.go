package eventsrc_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// wrappedMulti is a storage of the program that wraps ours.
type wrappedMulti struct{ eventsrc.MultiAppender }

func TestReadersGetATransactionInTheOrderOfEmit(t *testing.T) {
	for name, tt := range map[string]struct {
		cannotInterleave, isWrapped bool
		want                        string
	}{
		"26.1":    {want: "baabca"},
		"wrapped": {isWrapped: true, want: "baabca"},
		"25.1":    {cannotInterleave: true, want: "bbaaac"},
	} {
		t.Run(name, func(t *testing.T) {
			dialect := server.Dialect261()
			dialect.TLS = false
			dialect.NoAppendRecords = tt.cannotInterleave
			client := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.WithServer(server.Config{Dialect: dialect})).Client(t)
			storage := eventsrc.On(client)
			if tt.isWrapped {
				storage = &wrappedMulti{storage.(eventsrc.MultiAppender)}
			}
			_, accounts := newAccounts(storage, accountConfig{})

			for _, isRepeat := range []bool{false, true} {
				result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
					_, err := accounts.Read(tx, "c")
					for _, key := range "baabca" {
						accounts.Emit(tx, string(key), Deposited{1})
					}
					return err
				}, eventsrc.RequestID("once"))
				require.NoError(t, err)
				require.Equal(t, isRepeat, result.Repeated)
				require.Equal(t, []eventsrc.Token{{Stream: "account-c"}, {Stream: "account-b", Sequence: 1}, {Stream: "account-a", Sequence: 2}}, result.Tokens)
			}

			var got []string
			for e, err := range client.ReadAll(t.Context(), eventstore.Start, eventstore.Category("account")) {
				require.NoError(t, err)
				got = append(got, e.StreamKey())
			}
			require.Equal(t, strings.Split(tt.want, ""), got)
		})
	}
}

func TestTheStateAtACommandsTimeIncludesTheCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents {
				return eventstoretest.Delay(time.Millisecond)
			}
			return eventstoretest.Pass
		})
		_, accounts := newAccounts(eventsrc.On(srv.Client(t)), accountConfig{})

		stored := mustDeposit(t, accounts, "7", 1)
		unchanged, err := accounts.UpdateState(t.Context(), "7", func(eventsrc.State[Account]) ([]AccountEvent, error) { return nil, nil })
		require.NoError(t, err)
		mustDeposit(t, accounts, "7", 1)

		_, other := newAccounts(eventsrc.On(srv.Client(t)), accountConfig{})
		for _, at := range []time.Time{stored.Time, unchanged.Time} {
			then, err := other.AtTime(t.Context(), "7", at)
			require.NoError(t, err)
			require.Equal(t, stored.Sequence, then.Sequence)
		}
	})
}
