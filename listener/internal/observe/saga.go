package observe

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Progress implements sagalink.Listener.
func (v *View) Progress(ctx context.Context) (sagalink.Progress, error) {
	const trustsMemory = true
	p, err := v.locate(ctx, v.head, trustsMemory, v.stateStore.LoadWhole)
	if err != nil {
		return sagalink.Progress{}, err
	}
	return progressAt(ctx, &p)
}

// Reached implements sagalink.Listener.
func (v *View) Reached(ctx context.Context) (eventstore.Checkpoint, error) {
	m, err := v.measure(ctx, v.loadModel)
	if err != nil {
		return eventstore.Start, err
	}

	p := sagalink.Progress{At: ordering.Later(m.model.At.Checkpoint, m.end), Held: m.model.Held.Positions()}
	if m.next != nil {
		p.At = eventinfo.CheckpointAt(m.next)
	}
	return p.Complete(), nil
}

// StoredProgress implements Stored of sagalink.Listener.
func (v *View) StoredProgress(ctx context.Context, store settings.Store) (_ sagalink.Progress, exists bool, _ error) {
	own, err := v.stateStore.LoadOwn(ctx, v.cfg, store)
	if err != nil || own.Missing != nil {
		return sagalink.Progress{}, false, err
	}

	if !own.At.Checkpoint.IsEnd() {
		err = v.finder.verifyNew(ctx, &progress.Model{At: own.At}, new(searchCache))
		if err != nil {
			return sagalink.Progress{}, false, err
		}
	}

	p, err := progressAt(ctx, &Position{At: own.At, ref: own.Held, log: v.head.Held})
	return p, true, err
}

func progressAt(ctx context.Context, p *Position) (sagalink.Progress, error) {
	set, err := p.Held(ctx)
	if err != nil {
		return sagalink.Progress{}, err
	}
	return sagalink.Progress{At: p.At.Checkpoint, Held: set.Positions()}, nil
}
