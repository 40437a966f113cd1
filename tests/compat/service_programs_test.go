package compat

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

// These programs use what commit c9b1ce90 has added for services with read models.

func TestAServiceWithTwoReadModelsAndAProbe(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, client := connect(t)
	var models []*listener.Listener
	handled := make(chan string, 2) // one event of each model
	for _, category := range []string{"account", "card"} {
		write(ctx, t, client, category+"-1", "opened")
		l, err := listener.New(client, listener.Config{
			Name: category, Stream: eventstore.AllStreams, Where: eventstore.Category(category), Store: listener.StreamStore(client, "checkpoint-"),
		}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			handled <- e.Event.Stream
			return nil
		})
		require.NoError(t, err)
		models = append(models, l)
	}
	ready := listener.ReadyHandler(models...)
	probe := func() *httptest.ResponseRecorder {
		reply := httptest.NewRecorder()
		ready.ServeHTTP(reply, httptest.NewRequestWithContext(ctx, http.MethodGet, "/ready", http.NoBody))
		return reply
	}
	reply := probe()
	require.Equal(t, http.StatusServiceUnavailable, reply.Code)
	require.Regexp(t, `(?s)account.*card`, reply.Body.String())

	runCtx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- listener.RunAll(runCtx, models...) }()
	require.Eventually(t, func() bool { return probe().Code == http.StatusOK }, time.Minute, 10*time.Millisecond)
	require.Len(t, handled, 2)
	stop()
	require.NoError(t, <-ended)

	write(ctx, t, client, "card-1", "closed")
	require.Equal(t, http.StatusOK, probe().Code, "it stays ready despite a lag")
}

func TestAJobThatVerifiesAndRepairsRows(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, client := connect(t)
	write(ctx, t, client, "account-1", "opened", "closed")
	write(ctx, t, client, "account-2", "opened")
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "model.db"), 0o600, &bbolt.Options{NoSync: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	store, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	bucket := []byte("states")
	release := func(overlooks string) *listener.Listener {
		cfg := listener.Config{Name: "states", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
		l, err := listener.NewTx(client, cfg, store, func(_ context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
			states, err := tx.CreateBucketIfNotExists(bucket)
			if err != nil || e.Event.Type == overlooks {
				return err
			}
			return states.Put([]byte(e.Event.Stream), []byte(e.Event.Type))
		})
		require.NoError(t, err)
		return l
	}
	l := release("closed")
	stop := runUntilStopped(t, l)
	require.NoError(t, l.CatchUp(ctx))
	stop()

	l = release("")
	rows := listener.Rows[*bbolt.Tx]{
		Read: func(_ context.Context, tx *bbolt.Tx, stream string) (string, error) {
			return string(tx.Bucket(bucket).Get([]byte(stream))), nil
		},
		Delete: func(_ context.Context, tx *bbolt.Tx, stream string) error {
			return tx.Bucket(bucket).Delete([]byte(stream))
		},
	}
	verify := func(streams ...string) (found []listener.Difference) {
		for difference, err := range listener.Verify(ctx, l, rows, streams...) {
			require.NoError(t, err)
			found = append(found, difference)
		}
		return found
	}
	want := []listener.Difference{{Stream: "account-1", Stored: "opened", Rebuilt: "closed"}}
	require.Equal(t, want, verify())
	require.Equal(t, want, verify("account-1"), "Verify changes nothing")
	require.ErrorIs(t, listener.Repair(ctx, l, rows, "card-1"), listener.ErrNotFollowed)
	require.NoError(t, listener.Repair(ctx, l, rows, "account-1"))
	require.Empty(t, verify())
}
