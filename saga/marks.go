package saga

import (
	"context"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

// marks records the decisions that had no events. They have no other place for their ID, and a repeat would decide on a
// later state. Each mark is the only event of its own stream.
//
// To look for a mark before each command would cost a read. But a mark follows its cause in the log, and only the
// holder of the lease writes marks. So that holder finds the last mark once, and looks for none for later events.
type marks struct {
	server server
	prefix string // of the streams

	mu      sync.Mutex
	last    eventstore.Checkpoint // if isKnown, no event after it has a mark
	isKnown bool
}

const markType = sagalink.TypePrefix + "noop"

func (m *marks) streamOf(cmd *command) string { return m.prefix + hash(cmd.stream, cmd.id) }

func (m *marks) has(ctx context.Context, cmd *command) (bool, error) {
	if ofTest := sagalink.MarksOf(ctx); ofTest != nil {
		_, isMarked := ofTest.Load(m.streamOf(cmd))
		return isMarked, nil
	}
	return m.server.StreamExists(ctx, m.streamOf(cmd), fromLeader)
}

// hasQuickly is like has, but makes no request for a command that cannot have a mark.
func (m *marks) hasQuickly(ctx context.Context, cmd *command) (bool, error) {
	m.mu.Lock()
	isNew := m.isKnown && cmd.hasOwnID && ordering.After(cmd.cause.Checkpoint(), m.last)
	m.mu.Unlock()

	if isNew {
		return false, nil
	}
	return m.has(ctx, cmd)
}

func (m *marks) add(ctx context.Context, cmd *command) error {
	m.raise(cmd.cause.Checkpoint()) // first, because an append that fails may have been stored
	if ofTest := sagalink.MarksOf(ctx); ofTest != nil {
		ofTest.Store(m.streamOf(cmd), true)
		return nil
	}

	_, err := m.server.AppendOne(ctx, m.streamOf(cmd), eventstore.Any, eventstore.JSONEvent(markType, struct{}{}))
	return err
}

func (m *marks) raise(to eventstore.Checkpoint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = ordering.Later(m.last, to)
}

// findLast searches the log for marks, from the checkpoint at which the steps continue. The caller must have the lease
// until it calls forget.
func (m *marks) findLast(ctx context.Context, from eventstore.Checkpoint) error {
	end, err := m.server.lastOfLog(ctx)
	if err != nil {
		return err
	}

	m.raise(from)
	for page, err := range m.server.pages(ctx, from, end.Checkpoint(), eventstore.StreamPrefix(m.prefix)) {
		if err != nil {
			return err
		}
		for _, e := range page.Events {
			m.raise(e.Checkpoint())
		}
	}

	m.setKnown(true)
	return nil
}

func (m *marks) setKnown(isKnown bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isKnown = isKnown
}
