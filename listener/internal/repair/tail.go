package repair

import (
	"context"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// maxTail is the most events that a tail has. A job that runs for long exceeds it too, and then makes a new survey.
const maxTail = 100_000

var errFarBehind = fmt.Errorf("the listener is more than %d events behind; let it catch up first", maxTail)

// tail knows where in the log the events are that follow the checkpoints of a survey. A checkpoint is a position, but many servers
// do not tell the positions when a stream is read. An event that $all shows and the tail lacks is before the checkpoint.
type tail struct {
	cfg     *settings.Settings
	partOf  func(stream string) *part
	readTo  eventstore.Checkpoint
	reached eventstore.Checkpoint // the node has the log at least up to here
	places  map[string][]place    // by stream, in order
	count   int
}

type place struct {
	number   int64
	position eventstore.Position
}

// newTail takes parts whose checkpoints the node has reached.
func newTail(cfg *settings.Settings, parts []part, partOf func(string) *part) *tail {
	t := &tail{cfg: cfg, partOf: partOf, readTo: eventstore.End, places: make(map[string][]place)}
	for _, p := range parts {
		t.readTo = ordering.Earlier(t.readTo, p.expected.At)
		t.reached = ordering.Later(t.reached, p.expected.At)
	}
	return t
}

// extend reads up to an event that the node has.
func (t *tail) extend(ctx context.Context, end eventstore.Checkpoint) error {
	if !ordering.After(end, t.readTo) {
		return nil
	}
	for e, err := range t.cfg.Client.ReadAll(ctx, t.readTo, t.cfg.PageOptions()...) {
		if err != nil {
			return err
		}
		if ordering.After(e.Checkpoint(), end) {
			break
		}
		err = t.add(&e)
		if err != nil {
			return err
		}
		t.readTo = e.Checkpoint()
	}
	t.readTo = end
	t.reached = ordering.Later(t.reached, end)
	return nil
}

func (t *tail) add(e *eventstore.ResolvedEvent) error {
	o := e.Original()
	if !ordering.After(e.Checkpoint(), t.partOf(o.Stream).expected.At) {
		return nil
	}
	if t.count == maxTail {
		return errFarBehind
	}
	t.count++
	t.places[strings.Clone(o.Stream)] = append(t.places[o.Stream], place{o.Number, e.Position})
	return nil
}

// has reports whether the tail has an event, or a later one of its stream.
func (t *tail) has(e *eventstore.Event) bool {
	places := t.places[e.Stream]
	return len(places) > 0 && places[len(places)-1].number >= e.Number
}

// countPassed returns how many events of a stream are before a checkpoint. extend must have been called since $all shows them.
func (t *tail) countPassed(events *streamEvents, at eventstore.Checkpoint) (int64, error) {
	if ordering.After(at, t.reached) { // or it is after the last event, which the next survey finds out from its mark
		return 0, errNodeLags
	}
	count := events.count()
	for _, p := range t.places[events.stream] {
		if ordering.After(eventstore.AfterPosition(p.position), at) {
			return p.number, nil
		}
		count = max(count, p.number+1)
	}
	return count, nil
}
