package health

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
)

const (
	failuresLimit = 2 * time.Second // for reading the failures of one listener
	maxFailures   = 1000            // that are read
	shownFailures = 10
)

// Failure is an event that a listener has not handled, or another error of it.
type Failure struct {
	Kind  string `json:"kind"`            // "stuck", "held", "skipped", "parked", or "error" if it concerns no event
	Event string `json:"event,omitempty"` // such as "3@order-2"
	Key   string `json:"key,omitempty"`   // that is held from Event on
	Error string `json:"error"`
}

// String returns a line such as `held 3@order-2 (key "order-2"): no such column`.
func (f Failure) String() string {
	what := strings.TrimSpace(f.Kind + " " + f.Event)
	if f.Kind == Held {
		what += fmt.Sprintf(" (key %q)", f.Key)
	}
	return what + ": " + f.Error
}

func (i *Item) addFailure(kind, event, key, err string) {
	if len(i.Failures) < shownFailures {
		i.Failures = append(i.Failures, Failure{kind, fmt.Sprintf("%.200s", event), fmt.Sprintf("%.200s", key), fmt.Sprintf("%.500s", err)})
	}
}

// checkFailures adds the error of a listener, and the events that it has set aside. It reads those from their stream, so that they
// disappear as soon as they are handled.
func (k *check) checkFailures(ctx context.Context, item *Item, d *checkpoints.Listener) {
	if d.Stuck != "" {
		item.addFailure("stuck", d.Stuck, "", d.Error)
	} else if d.Error != "" {
		item.addFailure("error", "", "", d.Error)
	}
	if d.Failures == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, failuresLimit)
	defer cancel()
	verdict, advice := "", ""
	var read, events int64
	for f, err := range listener.Failures(ctx, k.Client, d.Failures, eventstore.Options(k.CallOptions...)) {
		read++
		if read > maxFailures {
			err = fmt.Errorf("only the first %d records were read", maxFailures)
		}
		if err != nil {
			k.noteUnknown("The number of failed events", item, err)
			break
		}
		if f.Listener != d.Name {
			continue
		}
		verdict, advice = judgeFailure(&f, d)
		events += int64(max(f.Held, 1))
		if f.Event.Event != nil { // the listener may have received a link to it
			f.Stream, f.Number = f.Event.Event.Stream, f.Event.Event.Number
		}
		item.addFailure(verdict, fmt.Sprintf("%d@%s", f.Number, f.Stream), f.Key, f.Error)
	}
	if events == 0 {
		return
	}
	item.Parked = &events
	if item.Problem {
		item.Detail += " " + advice
	} else {
		item.set(verdict, true, "%s", advice)
	}
}

func judgeFailure(f *listener.Failure, d *checkpoints.Listener) (verdict, advice string) {
	const replay = "It has given up on events; fix the cause, then rebuild its read model or call ReplayFailed."
	switch {
	case f.Held > 0:
		return Held, "It holds the events of keys on which its handler fails; deploy a fix, and it will handle them."
	case d.Failures == listener.SkippedStream(d.Name):
		return Skipped, replay
	}
	return Parked, replay
}
