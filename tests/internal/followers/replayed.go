package followers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// thatReplays returns a follower with a listener that skips events after several failures, and replays them from time
// to time.
func thatReplays(r *Run) Follower {
	f := withStore(Rules{GiveUp: failureLimit, Replayed: true, Alone: true}, listener.MemoryStore(), skipAfterRetries)
	f.GivenUp = givenUp(r, listener.SkippedStream(r.processes[0].name))
	return f
}

// replay replays the skipped events several times.
func (l *Life) replay(ctx context.Context, lis patcher) {
	for pause.For(ctx, time.Duration(l.Draw(6000))*time.Millisecond/l.speedup) == nil {
		_, err := lis.ReplayFailed(ctx)
		// A restart of the server can outlast the time for the last save. The next replay then has to finish the work.
		isExpected := errors.Is(err, errInjected) || errors.Is(err, context.DeadlineExceeded)
		if err != nil && ctx.Err() == nil && !isExpected {
			l.problem("%s: %v", l.name, err)
			return
		}
	}
}

// isReplay reports whether an event is a stored failure that is replayed.
func (l *Life) isReplay(e eventstore.ResolvedEvent) bool {
	return l.rules.Replayed && e.Link != nil && e.Link.Stream == listener.SkippedStream(l.Name())
}

// again is the handler for replayed events. It can fail like the other one.
func (l *Life) again(ctx context.Context, e eventstore.ResolvedEvent) error {
	var withStore struct{ Number int64 }
	if err := json.Unmarshal(e.Link.Metadata, &withStore); err != nil {
		return err
	}
	leg := &Leg{life: l, name: l.Name(), aside: true}
	checkpoint := eventstore.After(withStore.Number)
	l.waitWhilePaused()
	leg.record(entry{kind: replays, checkpoint: checkpoint, text: string(e.Event.Data)})
	err := l.simulateWork(ctx)
	if l.isDead() {
		return errDead
	}
	entryKind := replayed
	if err != nil {
		entryKind = refuses
	}
	leg.record(entry{kind: entryKind, checkpoint: checkpoint})
	return err
}

// checkReplay checks that a replayed event was skipped before and has not changed.
func (c *checker) checkReplay(f *nameState, e *entry) string {
	at, err := c.index(e.checkpoint)
	switch {
	case err != nil:
		return err.Error()
	case e.kind == refuses:
		delete(c.busy, e.leg.life)
	case e.kind == replayed:
		delete(c.busy, e.leg.life)
		f.handled[at-1] = true
	case at == 0 || !f.left[at-1]:
		return fmt.Sprintf("the event before %v was replayed, but it was not skipped", e.checkpoint)
	case c.sourceEvents[at-1].data != e.text:
		return fmt.Sprintf("replayed %q instead of %s", e.text, c.sourceEvents[at-1].text)
	default:
		return c.checkAlone(e)
	}
	return ""
}

// allReplayed checks that all skipped events were handled by a replay, and that no failure is stored any more.
func (c *checker) allReplayed(f *nameState) string {
	for i := range f.left {
		if !f.handled[i] {
			return fmt.Sprintf("the event %s was skipped, but no replay has handled it", c.sourceEvents[i].text)
		}
	}
	if len(c.givenUp) > 0 {
		return fmt.Sprintf("all events were replayed, but the failures before %v are still stored", c.givenUp)
	}
	return ""
}
