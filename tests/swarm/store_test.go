package swarm

import (
	"cmp"
	"context"
	"sync"
	"time"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// database behaves like PostgreSQL: a transaction locks one checkpoint, and a failover loses the latest commits, those
// of leases too. Its rows are in the oracle, which so sees each commit.
type database struct {
	oracle *oracle

	mu        sync.Mutex
	records   map[string]record
	locks     map[string]turn
	undo      []func() // one for each commit
	failovers int
}

// record is a checkpoint with its lease.
type record struct {
	at      es.Checkpoint
	isSaved bool
	id      string
	holder  *lease
	expires time.Time
}

// tx has the changes of a transaction to the rows. The deletion comes first.
type tx struct {
	deleted string // a stream, or allRows
	added   []*event
}

const allRows = "*"

func newDatabase(o *oracle) *database {
	return &database{oracle: o, records: map[string]record{}, locks: map[string]turn{}}
}

func (db *database) read(name string) (r record, failovers int) {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.records[name], db.failovers
}

func (db *database) lockOf(name string) turn {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.locks[name] == nil {
		db.locks[name] = newTurn()
	}
	return db.locks[name]
}

// commit fails if there was a failover since the transaction has read its record.
func (db *database) commit(by *process, name string, r record, t *tx, failovers int) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if failovers != db.failovers {
		return errDatabase
	}
	if len(t.added) > 0 || t.deleted != "" {
		by.record("commits %s %v: deletes %q, adds %v", name, r.at, t.deleted, t.added)
	}
	old, undoRows := db.records[name], db.oracle.commit(t)
	db.records[name] = r
	db.undo = append(db.undo, func() {
		db.records[name] = old
		undoRows()
	})
	return nil
}

// survivesLostCommits leaves out what a lost commit takes with it. That is the choice of End, and with transactions the rows of a
// replay. Without them the rows are elsewhere, but a lost lease lets two replicas write at once; see listener.Leaser.
func survivesLostCommits(p plan) bool {
	if p.has("tx") {
		return !p.has("FromEnd", "skip", "park")
	}
	return !p.has("FromEnd", "replicas", "StreamStore")
}

func (db *database) loseCommits(count int) {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.failovers++
	db.oracle.mu.Lock()
	db.oracle.recordLoss()
	db.oracle.mu.Unlock()
	for range min(count, len(db.undo)) {
		last := len(db.undo) - 1
		db.undo[last]()
		db.undo = db.undo[:last]
	}
}

// store is the connection of a process. With a lease, it is fenced.
type store struct {
	p     *process
	lease *lease
}

// travel is the way of a request or a reply.
func (s store) travel(ctx context.Context) error {
	s.p.thaw()
	fault := s.p.pass(ctx, toStore)
	ended := pause.For(ctx, 100*time.Microsecond)
	if s.p.is(dead) || s.p.is(storeDown) {
		fault = errDatabase
	}
	return cmp.Or(ended, fault)
}

// change runs a transaction. It can fail on the way there, before the commit, and after it.
func (s store) change(ctx context.Context, name string, f func(*tx, *record) error) error {
	err := s.travel(ctx)
	if err != nil {
		return err
	}
	err = s.p.db.lockOf(name).do(ctx, func() error { return s.changeLocked(ctx, name, f) })
	return cmp.Or(err, s.p.pass(ctx, afterCommit), s.travel(ctx))
}

func (s store) changeLocked(ctx context.Context, name string, f func(*tx, *record) error) error {
	r, failovers := s.p.db.read(name)
	if s.lease != nil && s.lease.name != name {
		return es.ErrArgument
	}
	if s.lease != nil && r.holder != s.lease {
		return listener.ErrFenced
	}
	var t tx
	err := f(&t, &r)
	if err == nil {
		err = s.travel(ctx)
	}
	if err != nil {
		return err
	}
	if s.lease != nil {
		r.expires = time.Now().Add(s.lease.ttl)
	}
	return s.p.db.commit(s.p, name, r, &t, failovers)
}

func (s store) Load(ctx context.Context, name string) (es.Checkpoint, error) {
	if s.lease != nil && s.lease.name != name {
		return es.Start, es.ErrArgument
	}
	r, _ := s.p.db.read(name)
	err := s.travel(ctx)
	if err != nil || !r.isSaved {
		return es.Start, cmp.Or(err, listener.ErrNoCheckpoint)
	}
	listener.ReportCheckpointID(ctx, r.id)
	return r.at, nil
}

func (s store) Save(ctx context.Context, name string, at es.Checkpoint) error {
	return s.change(ctx, name, func(_ *tx, r *record) error {
		r.at, r.isSaved, r.id = at, true, listener.CheckpointID(ctx)
		return nil
	})
}

func (s store) InTx(ctx context.Context, name string, do func(*tx, es.Checkpoint) (es.Checkpoint, error)) error {
	return s.change(ctx, name, func(t *tx, r *record) error {
		next, err := do(t, r.at)
		if next != r.at {
			r.id = listener.CheckpointID(ctx)
		}
		r.at, r.isSaved = next, true
		return err
	})
}

type leaser struct{ store }

type lease struct {
	store
	name, owner string
	ttl         time.Duration
}

func (s leaser) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	l := &lease{name: name, owner: owner, ttl: ttl}
	l.store = store{p: s.p, lease: l}
	for {
		isTaken, err := s.take(ctx, l)
		if err != nil {
			return nil, err
		}
		if isTaken {
			return l, nil
		}
		err = pause.For(ctx, min(ttl/10, 1500*time.Millisecond))
		if err != nil {
			return nil, err
		}
	}
}

func (s leaser) take(ctx context.Context, l *lease) (isTaken bool, err error) {
	isFree := func(r *record) bool {
		mayReclaim := r.holder != nil && r.holder.owner == l.owner && listener.MayReclaimLease(ctx)
		return r.holder == nil || mayReclaim || time.Now().After(r.expires)
	}
	seen, _ := s.p.db.read(l.name)
	if !isFree(&seen) {
		return false, nil
	}
	err = s.change(ctx, l.name, func(_ *tx, r *record) error {
		isTaken = isFree(r)
		if isTaken {
			r.holder, r.expires = l, time.Now().Add(l.ttl)
		}
		return nil
	})
	return isTaken, err
}

// Renew does not wait for an open transaction.
func (l *lease) Renew(ctx context.Context) error {
	err := l.travel(ctx)
	if err != nil {
		return err
	}
	db := l.p.db
	db.mu.Lock()
	defer db.mu.Unlock()
	r := db.records[l.name]
	if r.holder != l {
		return listener.ErrFenced
	}
	r.expires = time.Now().Add(l.ttl)
	db.records[l.name] = r
	return nil
}

func (l *lease) Release(ctx context.Context) error {
	return l.change(ctx, l.name, func(_ *tx, r *record) error {
		r.holder = nil
		return nil
	})
}
