package listenertest

import (
	"context"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// This file has the test scenarios that deliver events in their original order.
//
// They really save and load checkpoints, because that runs user code which can change the result. For example, a store
// may write its in-memory rows to disk only when it saves a checkpoint.

// step delivers one group of events. It takes a model that reflects events[:from], and makes it reflect events[:to].
type step func(ctx context.Context, from, to int) error

// inSteps returns a test that delivers all events through the given function, in groups of the given size. It checks
// the read model's rows after each group, because a later event could hide a mistake by overwriting the row.
func (c *checker) inSteps(size int, take step) func(context.Context) error {
	return func(ctx context.Context) error {
		for from := 0; from < len(c.events); from += size {
			to := min(from+size, len(c.events))
			err := take(ctx, from, to)
			if err != nil {
				return err
			}
			err = c.expect(ctx, to, "after "+describe(c.events[from:to]))
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// checkpointAfter returns the checkpoint of a listener that has handled n events.
func (c *checker) checkpointAfter(n int) eventstore.Checkpoint {
	return c.sample[n-1].resolved.Checkpoint()
}

// advance handles the events in the range [from, to) without simulating any fault, in the largest batches allowed. It
// saves the checkpoint with the last batch.
func (c *checker) advance(ctx context.Context, from, to int) error {
	if from == to {
		return nil
	}

	last := to - 1 - (to-1-from)%c.largestBatch() // the first event of the last batch
	err := c.handleInBatches(ctx, c.events[from:last])
	if err != nil {
		return err
	}
	return c.current.handleAndSave(ctx, c.events[last:to], c.checkpointAfter(to))
}

func (c *checker) handleInBatches(ctx context.Context, events []event) error {
	for batch := range slices.Chunk(events, c.largestBatch()) {
		err := c.current.handle(ctx, batch)
		if err != nil {
			return err
		}
	}
	return nil
}

// resume loads the stored checkpoint, and handles the events from that checkpoint up to, but not including, index to.
func (c *checker) resume(ctx context.Context, to int) error {
	at, err := c.current.load(ctx)
	if err != nil {
		return err
	}
	from := 0
	for from < to && eventinfo.IsPassed(&c.sample[from].resolved, at) {
		from++
	}
	return c.advance(ctx, from, to)
}

func (c *checker) restartAndResume(ctx context.Context, to int) error {
	err := c.restart(ctx)
	if err != nil {
		return err
	}
	return c.resume(ctx, to)
}

// crashAfter returns a step that simulates a crash: it handles up to n events without saving the checkpoint, and then
// lets a new process resume from the stored checkpoint.
func (c *checker) crashAfter(n int) step {
	return func(ctx context.Context, from, to int) error {
		err := c.handleInBatches(ctx, c.events[from:min(from+n, to)])
		if err != nil {
			return err
		}
		return c.restartAndResume(ctx, to)
	}
}

// crashOnce returns a test that simulates a single crash. At the time of the crash, the process has handled
// events[:handled], but its checkpoint covers only events[:saved].
func (c *checker) crashOnce(saved, handled int) func(context.Context) error {
	return func(ctx context.Context) error {
		err := c.advance(ctx, 0, saved)
		if err != nil {
			return err
		}
		err = c.crashAfter(handled-saved)(ctx, saved, handled)
		if err != nil {
			return err
		}
		return c.expect(ctx, handled, "after "+describe(c.events[saved:handled]))
	}
}

// alternateInstances returns a test in which two processes take turns handling the events, as if each took over the
// lease from the other. instanceOf selects the process, 0 or 1, for the event at an index.
func (c *checker) alternateInstances(instanceOf func(i int) int) func(context.Context) error {
	return func(ctx context.Context) error {
		first := c.current
		err := c.restart(ctx)
		if err != nil {
			return err
		}
		instances := [2]*process{first, c.current}
		return c.inSteps(1, func(ctx context.Context, from, to int) error {
			next := instances[instanceOf(from)]
			// Call OnInit when the other process takes over, as a real listener does. With partitions, a real listener
			// takes them over without calling OnInit, so we don't call it either.
			acquiresLease := next != c.current && c.cfg.Partitions == 0
			c.current = next
			if acquiresLease {
				err := next.callOnInit(ctx)
				if err != nil {
					return err
				}
			}
			return c.resume(ctx, to)
		})(ctx)
	}
}
