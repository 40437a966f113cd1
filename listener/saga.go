package listener

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/listener/internal/handler"
	"github.com/goeventstore/eventstore/listener/internal/lease"
	"github.com/goeventstore/eventstore/listener/internal/problems"
)

// This file gives package saga its listeners.

func init() {
	sagalink.NewListener = func(
		c *eventstore.Client, cfg any, h func(context.Context, eventstore.ResolvedEvent) error, role sagalink.Role,
	) (sagalink.Listener, error) {
		l, err := newListener(c, cfg.(Config), handler.ForEvents(h), role)
		if err != nil {
			return nil, err
		}
		return sagaListener{l}, nil
	}
}

// sagaListener implements sagalink.Listener.
type sagaListener struct{ *Listener }

func (l sagaListener) Public() any { return l.Listener }

func (l sagaListener) Progress(ctx context.Context) (sagalink.Progress, error) {
	return l.view.Progress(ctx)
}

func (l sagaListener) Reached(ctx context.Context) (eventstore.Checkpoint, error) {
	return l.view.Reached(ctx)
}

func (l sagaListener) Stored(ctx context.Context, store sagalink.Store) (_ sagalink.Progress, exists bool, _ error) {
	return l.view.StoredProgress(ctx, store)
}

func (l sagaListener) Fence(ctx context.Context) (sagalink.Store, error) {
	return lease.Fence(ctx, l.cfg)
}

func (l sagaListener) LeaseError() error {
	if !l.head.Tracker().Problems().Has(problems.LeaseFails) {
		return nil
	}
	return l.view.OwnActivity().Status.LastError
}
