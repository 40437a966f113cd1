package listener_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/listener"
)

const damage = " damaged"

var orderRows = listener.Rows[*txData]{
	Read: func(_ context.Context, tx *txData, stream string) (string, error) {
		return tx.values[stream] + "|" + tx.values["last "+stream], nil
	},
	Delete: func(_ context.Context, tx *txData, stream string) error {
		delete(tx.values, stream)
		delete(tx.values, "last "+stream)
		return nil
	},
}

func (r *release) isRepairable() bool {
	isCategory := filters.CategoriesOf(&r.cfg.Where) != nil
	return r.isTx() && isCategory && r.cfg.Key == nil && r.cfg.From.IsStart()
}

// damageAndRepair damages some rows, and then runs jobs until they are right again. The jobs also repair rows that are right.
func (m *people) damageAndRepair() error {
	if !m.current.isRepairable() {
		err := listener.Repair(m.t.Context(), m.job(), orderRows, "order-0")
		if !errors.Is(err, eventstore.ErrArgument) {
			return fmt.Errorf("a repair that cannot be exact is not refused: %w", err)
		}
		return nil
	}
	err := m.pods[0].awaitReady()
	if err != nil {
		return err
	}
	err = m.changeRows(m.t.Context(), func(tx *txData) error {
		for range m.random.IntN(4) {
			stream := fmt.Sprint("order-", m.random.IntN(peopleKeys))
			if tx.values[stream] != "" {
				tx.values[stream] = damage + tx.values[stream]
			}
		}
		return nil
	})
	m.logf("these rows are damaged: %v", m.damaged())
	for startedAt := time.Now(); err == nil; time.Sleep(10 * time.Second) {
		err = m.verifyAndRepair()
		if len(m.damaged()) == 0 {
			break
		}
		if time.Since(startedAt) > time.Hour {
			return fmt.Errorf("the rows of %v are never repaired", m.damaged())
		}
	}
	return err
}

func (m *people) damaged() (streams []string) {
	for stream, row := range m.rows() {
		if strings.HasPrefix(row, damage) {
			streams = append(streams, stream)
		}
	}
	slices.Sort(streams)
	return streams
}

// verifyAndRepair is one job. It reads from a follower, which is either cut off from its leader for a while, or shows events in
// their streams before it shows them in $all.
func (m *people) verifyAndRepair() error {
	follower := m.srv.Followers()[0]
	client := m.srv.ClientOf(m.t, follower, eventstore.WithRequireLeader(false), eventstore.WithDialer(m.dialLateLog))
	process := newCrashableProcess(client, nil)
	if m.random.IntN(2) == 0 {
		m.srv.Partition(follower)
		healing := time.AfterFunc(time.Duration(m.random.IntN(30))*time.Second, m.srv.Heal)
		defer m.srv.Ready()
		defer m.srv.Heal()
		defer healing.Stop()
	} else {
		m.isLogLate.Store(true)
		defer m.isLogLate.Store(false)
		time.Sleep(eventEvery + eventEvery/30) // until after the next write
		// Without faults no time passes, so this job meets the stream with the late event.
		for d, err := range listener.Verify(m.t.Context(), m.newListenerOn(m.db, m.current, process), orderRows) {
			if err == nil && !strings.HasPrefix(d.Stored, damage) {
				return namesRightRow(d)
			}
		}
	}
	l := m.newListenerOn(unluckyStore{m.db, m, process}, m.current, process)

	damagedBefore := m.damaged()
	var different, refused []string
	for d, err := range listener.Verify(m.t.Context(), l, orderRows) {
		switch {
		case err != nil && d.Stream == "":
			m.logf("Verify ends: %v", err)
			return nil
		case errors.Is(err, listener.ErrHeld):
			refused = append(refused, d.Stream)
		case err != nil:
			return err
		case !slices.Contains(damagedBefore, d.Stream):
			return namesRightRow(d)
		default:
			different = append(different, d.Stream)
		}
	}
	for _, stream := range m.damaged() {
		if !slices.Contains(different, stream) && !slices.Contains(refused, stream) {
			return fmt.Errorf("Verify misses the row of %s", stream)
		}
	}

	for range 6 {
		different = append(different, fmt.Sprint("order-", m.random.IntN(peopleKeys)))
	}
	err := listener.Repair(m.t.Context(), l, orderRows, different...)
	m.logf("Repair of %v: %v", different, err)
	return nil // a row that has become wrong shows in the next Verify, or at the end
}

func namesRightRow(d listener.Difference) error {
	return fmt.Errorf("Verify names the row of %s, which is right: %q against %q", d.Stream, d.Stored, d.Rebuilt)
}

// unluckyStore can have a fault at each transaction of a job.
type unluckyStore struct {
	listener.Store
	model   *people
	process *crashableProcess
}

//nolint:contextcheck // the helpers use the context of the test
func (s unluckyStore) InTx(ctx context.Context, name string, do txFunc) error {
	m, db := s.model, s.model.db
	if s.process.isDead.Load() {
		return errKilled
	}
	var backup txData
	var earlier eventstore.Checkpoint
	db.locked(m.t, func() { backup, earlier = db.data, db.data.checkpoints[name] })
	failOver := func() { db.locked(m.t, func() { db.data = backup }) }
	if m.random.IntN(3) == 0 { // the listener moves on between the reads and the lock
		time.Sleep(time.Duration(m.random.IntN(8000)) * time.Millisecond)
	}

	fault := m.random.IntN(60)
	switch fault {
	case 0:
		return s.process.kill()
	case 1, 2:
		failOver()
	case 3:
		_ = listener.Reset(ctx, m.job(), deleteRows)
	}
	err := db.InTx(ctx, name, func(tx *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		if m.bug == repairsWithoutLock {
			_, err := do(tx, earlier)
			return at, err
		}
		return do(tx, at)
	})
	switch fault {
	case 4:
		return s.process.kill()
	case 5, 6, 7:
		failOver() // it loses the commit, and those of the listener before it
	case 8, 9, 10:
		return errors.New("the reply was lost")
	}
	return err
}
