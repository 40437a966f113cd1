package listenertest

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

func (c *checker) repairSchedules() []schedule {
	if c.model.Repair == nil {
		return nil
	}
	return []schedule{{
		kind: repairs,
		when: "a stream is repaired",
		advice: "Rows.Delete must undo all that the stream's events write, and nothing else. " +
			"Look for a missing table, ON DELETE CASCADE, a shared total, a unique value that another stream has now, " +
			"a cache, or a use of the event's Position. " +
			"If the rows of streams depend on each other, rebuild the model instead of using Repair.",
		run: c.repairEachStream,
	}}
}

// repairEachStream tests the user's Model.Repair function, which rebuilds the rows that come from one stream. The rows
// are correct to begin with, so repairing a stream must not change them.
func (c *checker) repairEachStream(ctx context.Context) error {
	err := c.advance(ctx, 0, len(c.events))
	if err != nil {
		return err
	}

	for _, last := range lastOfEachStream(c.events) {
		stream := eventinfo.Stream(last.resolved)
		repair := fmt.Sprintf("the repair of %q up to the event %v", stream, last)
		err = c.model.Repair(ctx, c.current.listener, stream)
		switch {
		// Don't report this as a bug in the handler. It means that Repair does not support this listener.
		case errors.Is(err, eventstore.ErrArgument):
			return fmt.Errorf("call Model.Repair: %w", err)
		case err != nil && !errkind.IsMissing(err): // Repair cannot replay a stream that was deleted or truncated
			return failure(repair+" fails", err)
		}
		err = c.expect(ctx, len(c.events), "after "+repair)
		if err != nil {
			return err
		}
	}
	return nil
}

// lastOfEachStream returns the last event of each stream. The streams are in order of first appearance.
func lastOfEachStream(events []event) (last []event) {
	index := make(map[string]int)
	for _, e := range events {
		stream := eventinfo.Stream(e.resolved)
		i, isKnown := index[stream]
		if isKnown {
			last[i] = e
		} else {
			index[stream] = len(last)
			last = append(last, e)
		}
	}
	return last
}
