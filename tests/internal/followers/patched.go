package followers

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// thatIsPatched returns a follower with a listener that is patched from time to time.
func thatIsPatched(*Run) Follower {
	return withStore(Rules{Patched: true, Alone: true}, listener.MemoryStore(), oneByOne)
}

// patcher is the part of a listener that patches and replays.
type patcher interface {
	Patch(ctx context.Context, from, until eventstore.Checkpoint, h listener.Handler) (eventstore.Checkpoint, error)
	ReplayFailed(ctx context.Context) (int, error)
}

// patch patches a listener several times. Each patch starts at the beginning or after the last patch, and ends at the
// checkpoint of the listener or at the end of the stream.
func (l *Life) patch(ctx context.Context, lis patcher) {
	at := eventstore.Start
	for n := 1; pause.For(ctx, time.Duration(l.Draw(8000))*time.Millisecond/l.speedup) == nil; n++ {
		from, until := eventstore.Start, eventstore.End
		if l.Draw(2) == 0 {
			from = at
		}
		if checkpoint, ok := l.Remembered(l.Name()); ok && l.Draw(2) == 0 {
			until = checkpoint
		}
		leg := l.Begin(fmt.Sprintf("patch %d of %s", n, l.name), from)
		leg.aside = true
		var err error
		at, err = lis.Patch(ctx, from, until, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			return l.Work(ctx, leg, []eventstore.ResolvedEvent{e}, nil)
		})
		text := ""
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, errInjected) {
				l.problem("%v: %v", leg, err)
				return
			}
			text = err.Error()
		}
		leg.record(entry{kind: patched, from: until, checkpoint: at, text: text})
	}
}

// checkPatch checks that a patch has handled all events up to the checkpoint that it returned, and none after the
// requested end. If no error has stopped it, it must have reached the end.
func (c *checker) checkPatch(f *nameState, p *legState, e *entry) string {
	at, err := c.index(e.checkpoint)
	if err != nil {
		return err.Error()
	}
	bound, early := len(c.sourceEvents), p.since
	if !e.from.IsEnd() {
		if bound, err = c.index(e.from); err != nil {
			return err.Error()
		}
		early = bound
	}
	for i := bound; i < len(f.done); i++ {
		if f.done[i] {
			return fmt.Sprintf("the patch has handled %s, which is after its end %v", c.sourceEvents[i].text, e.from)
		}
	}
	if e.text == "" && at < early {
		return fmt.Sprintf("the patch ended %v, expected %v", e.checkpoint, c.sourceEvents[early-1].checkpoint)
	}
	return c.checkBefore(f, e)
}

// checkAlone checks that only one handler of a life runs at a time.
func (c *checker) checkAlone(e *entry) string {
	if !c.rules.Alone {
		return ""
	}
	busy := c.busy[e.leg.life]
	if busy != nil && busy != e.leg {
		return fmt.Sprintf("got an event while the handler of %v was still running", busy)
	}
	c.busy[e.leg.life] = e.leg
	return ""
}
