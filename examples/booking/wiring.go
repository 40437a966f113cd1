package main

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// openStore returns the store for all listeners of the process. It has its own pool, so that a rebuild and the queries
// do not wait for each other.
func openStore(ctx context.Context, ownPool *pgxpool.Pool) (*pgxstore.Store, error) {
	err := pgxstore.CreateTable(ctx, ownPool, "checkpoints")
	if err != nil {
		return nil, err
	}
	return pgxstore.New(ctx, ownPool, "checkpoints")
}

// newListener returns the listener that keeps the calendar up to date. Its name has the same version as the table.
func newListener(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	return listener.NewTx(client, listener.Config{
		Name: "calendar-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("room"),
		OnFailure: listener.RetryThenHold(5), Report: true,
	}, store, typed.TxHandler(roomEvents, updateNights))
}

// addProbes adds the probes for Kubernetes. A process becomes ready when the read model has caught up, and stays ready.
func addProbes(mux *http.ServeMux, l *listener.Listener) {
	var isReady atomic.Bool
	mux.HandleFunc("GET /live", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, r *http.Request) {
		if isReady.Load() {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		err := l.CatchUp(ctx)
		if err != nil && !errors.Is(err, listener.ErrHeld) {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		isReady.Store(true)
	})
}
