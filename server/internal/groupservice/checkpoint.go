package groupservice

import (
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// The event type of a checkpoint depends on the EventStoreDB version that we emulate. We always accept both types,
// because the log may have been written while emulating another version.
const (
	typeGroupCheckpoint    = "SubscriptionCheckpoint"
	typeGroupCheckpoint246 = "$SubscriptionCheckpoint" // from 24.6 on
)

// lastCheckpoint returns the data of a group's latest checkpoint event, or nil if there is none.
func (s *Service) lastCheckpoint(g *group) ([]byte, error) {
	// A group with this name was just deleted. Its checkpoint may still be readable, but must not be inherited.
	if s.deleting[g.key] > 0 {
		return nil, nil
	}

	_, event, err := s.node.View().Event(g.checkpoint, -1)
	if err != nil || event == nil {
		return nil, err
	}
	if event.Type != typeGroupCheckpoint && event.Type != typeGroupCheckpoint246 {
		return nil, nil
	}
	return core.EventData(event.Encoded), nil
}

// parseCheckpoint parses the event number in a checkpoint, which EventStoreDB 21.10 and later write in quotes.
//
// Invalid data yields nil, so the group starts as if it had no checkpoint. On EventStoreDB, it would never start.
func parseCheckpoint(data []byte) *int64 {
	number, err := strconv.ParseInt(strings.Trim(strings.TrimSpace(string(data)), `"`), 10, 64)
	if err != nil || number < 0 {
		return nil
	}
	return &number
}

// Checkpoint implements groups.Outputs.
func (g *group) Checkpoint(number int64, at store.Position) {
	data := strconv.AppendInt(nil, number, 10)
	if g.Settings().Log != nil {
		data = strconv.AppendQuote(nil, at.String())
	} else if g.service.node.Dialect.Generation >= core.Generation2110 {
		data = strconv.AppendQuote(nil, string(data))
	}

	e := core.JSONEvent(typeGroupCheckpoint, data)
	if g.service.node.Dialect.Kurrent {
		e.Type = typeGroupCheckpoint246
	}

	g.service.node.WriteAsync(g.checkpoint, core.ExpectAny, e, func(*messages.AppendCompleted) {
		g.service.runLater(g.CheckpointWritten)
	})
}
