package core

import (
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// firstPosition is the log position of the first event. EventStoreDB starts its log with an epoch record, so we leave a
// gap of the same size.
const firstPosition = quorum.EpochSize

// OpenStore opens the database in a directory, or returns a new in-memory log if the directory is "".
func OpenStore(dir string) (store.Store, error) {
	if dir == "" {
		return store.NewMemory(firstPosition), nil
	}
	return store.OpenDisk(dir, firstPosition)
}

// recover prepares the node's log for use at startup. A new log gets its initial events, and an existing log gets an
// epoch record. Most of the log is read only on demand, so that a long log does not slow down startup.
func (n *Node) recover() error {
	switch first := n.Store.Tip().Commit < 0; {
	// A cluster node has nothing to prepare here, because the cluster's first leader initializes the log. Unlike a
	// standalone server, it does not reload the recent event IDs that are used to detect retries.
	case n.member != nil:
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

// beginEpoch writes an epoch record to mark a server start, as EventStoreDB does. Reads skip it, but it takes up a
// position. So after a backup is restored, no new event gets the position of the first event that was lost.
func (w *writer) beginEpoch() {
	w.beginBatch()

	// Reuse the record kind Pending, which reads skip. Earlier releases could not read a database with a new kind.
	_, err := w.stagePlaceholder(store.Pending, quorum.EpochSize)
	if err == nil {
		err = w.store.Commit()
	}
	if err != nil { // a server with a full disk must still start, so that its events can be read
		w.rollback(err)
	}
}

// stageFirst stages the events that every new log starts with.
func (w *writer) stageFirst() error {
	first := w.node.events.First()
	for i := range first {
		e := &first[i]
		e.Event.ID = w.newID()
		if _, err := w.stage(e.Stream, e.Number, &e.Event); err != nil {
			return err
		}
	}
	return nil
}

// At startup, the writer reloads recent event IDs from the end of the log. These limits cap how much it reads.
const (
	tailIDs   = 16 << 10
	tailBytes = 16 << 20
)

// loadRecentIDs reloads the IDs of the latest events, so that a write retried after a restart is seen as a duplicate.
func (w *writer) loadRecentIDs() error {
	type used struct {
		id    uuid.UUID
		place store.EventRef
	}

	var tail []used
	size := 0
	tip := w.store.Tip()
	err := w.staged().LendingStore().LogBackward(store.Position{Commit: tip.End}, tip.Commit, func(r *store.Record) bool {
		if r.Kind == store.Event {
			tail = append(tail, used{r.ID, store.EventRef{Stream: r.Stream, Number: r.Number}})
			size += len(r.Encoded)
		}
		return len(tail) < tailIDs && size < tailBytes
	})

	for _, u := range slices.Backward(tail) {
		w.ids.Add(u.id, u.place)
	}
	return err
}
