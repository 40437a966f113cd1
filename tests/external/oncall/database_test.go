package oncall

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// newDatabase stands in for PostgreSQL, which cannot run in virtual time. It is a second server that has only checkpoints and leases.
func newDatabase(t *testing.T) (database, *eventstoretest.Server) {
	t.Helper()
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	client := srv.Client(t, eventstore.WithFailFast(), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	return database{listener.StreamStore(client, "checkpoint-")}, srv
}

func (s *shop) stopDatabase() error {
	s.dbServer.Refuse()
	s.dbServer.Cut()
	return nil
}

// lockCheckpoints lets each write time out, while reads still work.
func (s *shop) lockCheckpoints() error {
	timeout, err := (&messages.AppendCompleted{Result: messages.CommitTimeout, First: -1, Last: -1}).AppendTo(nil)
	s.dbServer.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.WriteEvents {
			return eventstoretest.Answer(messages.WriteEventsCompleted, timeout)
		}
		return eventstoretest.Pass
	})
	return err
}

type (
	database struct{ listener.Store }
	tx       struct{}
)

func (db database) InTx(ctx context.Context, name string, do func(tx, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	at, err := db.Load(ctx, name)
	if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
		return err
	}
	next, err := do(tx{}, at)
	if err != nil || next == at {
		return err
	}
	return db.Save(ctx, name, next)
}

func (db database) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	held, err := db.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return lease{database{held}, held}, nil
}

type lease struct {
	database
	held listener.Lease
}

func (l lease) Renew(ctx context.Context) error   { return l.held.Renew(ctx) }
func (l lease) Release(ctx context.Context) error { return l.held.Release(ctx) }
