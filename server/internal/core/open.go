package core

import (
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// firstPosition is the position of the first event. A real server has an epoch record of this size before it.
const firstPosition = quorum.EpochSize

// OpenStore opens the database in a directory, or returns a new in-memory log if the directory is "".
func OpenStore(folder string) (store.Store, error) {
	if folder == "" {
		return store.NewMemory(firstPosition), nil
	}
	return store.OpenDisk(folder, firstPosition)
}

// recover prepares the writer for the log in the store. A new log gets its first events, and any other a new epoch.
// Everything else is read when it is needed, so that a long log does not slow down the start.
func (n *Node) recover() error {
	switch first := n.Store.Tip().Commit < 0; {
	case n.member != nil: // the first leader writes the first events, and a node forgets all ids when it restarts
	case !first:
		if err := n.writer.loadRecentIDs(); err != nil {
			return err
		}
		n.writer.beginEpoch()
	default:
		if err := n.writer.beginLog(); err != nil {
			return err
		}
	}
	return n.loadSettings()
}

// beginLog writes the first events of a new log.
func (w *writer) beginLog() error {
	w.beginBatch()
	if err := w.stageFirst(); err != nil {
		return err
	}
	return w.store.Commit()
}

// beginEpoch writes the record with which a real server begins after each start. Reads skip it, and after a restore it takes
// the position of the first lost event. It is stored as Pending, which earlier releases can read too.
func (w *writer) beginEpoch() {
	w.beginBatch()
	_, err := w.stagePlaceholder(store.Pending, quorum.EpochSize)
	if err == nil {
		err = w.store.Commit()
	}
	if err != nil { // a server with a full disk must still start, so that its events can be read
		w.rollback(err)
	}
}

// stageFirst stages the first events of a new log.
func (w *writer) stageFirst() error {
	first := w.node.events.First()
	for i := range first {
		e := &first[i]
		e.Event.ID = w.newID()
		if _, err := w.stage(e.Stream, e.Number, &e.Event, w.batchTime); err != nil {
			return err
		}
	}
	return nil
}

// tailIDs and tailBytes bound how much of the log is read to find the ids of the last events.
const (
	tailIDs   = 16 << 10
	tailBytes = 16 << 20
)

// loadRecentIDs reads the ids of the last events, so that a write that a client repeats after a restart is recognised.
func (w *writer) loadRecentIDs() error {
	type used struct {
		id    uuid.UUID
		place store.Place
	}
	var tail []used
	size := 0
	tip := w.store.Tip()
	err := w.staged().LendingStore().LogBackward(store.Position{Commit: tip.End}, tip.Commit, func(r *store.Record) bool {
		if r.Kind == store.Event {
			tail = append(tail, used{r.ID, store.Place{Stream: r.Stream, Number: r.Number}})
			size += len(r.Encoded)
		}
		return len(tail) < tailIDs && size < tailBytes
	})
	for _, u := range slices.Backward(tail) {
		w.ids.Add(u.id, u.place)
	}
	return err
}
