package eventsrc_test

import (
	"context"
	"iter"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// polled is a storage without notifications.
type polled struct{ eventsrc.Storage }

func (p polled) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return eventsrc.Poll(ctx, p, stream, from, time.Second)
}

func TestFollowYieldsNoEventAfterItsContextHasEnded(t *testing.T) {
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	inBolt, err := boltstorage.New(db, "events")
	require.NoError(t, err)
	for name, storage := range map[string]eventsrc.Storage{
		"memory": eventsrc.Memory(),
		"server": eventsrc.On(eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)),
		"bbolt":  inBolt,
		"Poll":   polled{eventsrc.Memory()},
		"Join":   eventsrc.Join(eventsrc.Memory(), eventsrc.Memory()),
	} {
		_, accounts := newAccounts(storage, accountConfig{})
		_, err = accounts.Update(t.Context(), "7", store(Deposited{1}, Deposited{2}, Deposited{3}))
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var results []error
		for _, err := range storage.Follow(ctx, "account-7", 0) {
			results = append(results, err)
			cancel()
		}
		cancel()
		require.Len(t, results, 2, name)
		require.ErrorIs(t, results[1], context.Canceled, name)
	}
}

// A program may retry after an outage by ranging over the same sequence, and must not get its events twice.
func TestASecondLoopOverPollResumes(t *testing.T) {
	storage := polled{eventsrc.Memory()}
	_, err := storage.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{{Type: "a"}, {Type: "b"}})
	require.NoError(t, err)

	events := storage.Follow(t.Context(), "s", 0)
	var got []string
	for range 2 {
		for e, err := range events {
			require.NoError(t, err)
			got = append(got, e.Event.Type)
			if e.Event.Type == "b" {
				break
			}
		}
	}
	require.Equal(t, []string{"a", "b", "b"}, got)
}
