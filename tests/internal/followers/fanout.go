package followers

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// fanningOut returns a follower whose consumers attach to a fan-out and leave it, while the fan-out is stopped and
// run again. Each attachment has its own checkpoint. It must get all events while it is attached, or an error that
// says which events it has missed.
func fanningOut(*Run) Follower {
	return Follower{Rules: Rules{Loose: true}, Follow: func(l *Life) error {
		var leg *Leg // for the subscription
		f, err := listener.NewFanout(l.Client, listener.FanoutConfig{
			Stream: l.source.Stream, Where: l.source.Where,
			OnNotice: wrap(l.kind.wrappers.notices, func(n subscription.Notice) { leg.Notice(n) }),
		})
		if err != nil {
			return err
		}
		var consumers sync.WaitGroup
		defer consumers.Wait()
		for i, policy := range []listener.Overflow{listener.OverflowWait, listener.OverflowWait, listener.OverflowDropOldest, listener.OverflowDetach} {
			consumers.Go(func() {
				for n := 0; l.Context.Err() == nil; n++ {
					name := fmt.Sprintf("consumer %d.%d of %s", i, n, l.name)
					if err := consume(l, f, name, policy); unlessOver(l.Context, err) != nil {
						l.problem("%s: %v", name, err)
						return
					}
				}
			})
		}
		for n := 0; l.Context.Err() == nil; n++ {
			leg = l.Begin(fmt.Sprintf("fan-out %d of %s", n, l.name), eventstore.End)
			ctx, cancel := context.WithCancel(l.Context)
			if !l.noFaults {
				ctx, cancel = context.WithTimeout(l.Context, time.Second+time.Duration(l.Draw(10_000))*time.Millisecond)
			}
			err := f.Run(ctx)
			cancel()
			if err != nil {
				return unlessOver(l.Context, err)
			}
		}
		return nil
	}}
}

// consume attaches to the fan-out once.
func consume(l *Life, f *listener.Fanout, name string, policy listener.Overflow) error {
	opts := listener.AttachOptions{OnOverflow: policy}
	if !l.noFaults {
		opts.Buffer = 1 + l.Draw(10)
		if l.Draw(4) == 0 {
			opts.Stream = accountStream
		}
	} else if policy == listener.OverflowWait {
		l.Completes(name)
	}
	c := f.Attach(opts)
	defer func() { _ = c.Close() }() // always returns nil
	ctx, cancel := context.WithCancel(l.Context)
	defer cancel()
	if !l.noFaults && l.Draw(2) == 0 {
		ctx, cancel = context.WithTimeout(l.Context, time.Duration(l.Draw(10_000))*time.Millisecond)
		defer cancel()
	}
	err := c.Ready(ctx)
	if err == nil {
		leg := l.Begin(name, c.Checkpoint())
		leg.only = opts.Stream
		err = l.take(ctx, leg, wrap[receiver](l.kind.wrappers.subscription, c))
	}
	switch {
	case err == nil, ctx.Err() != nil, errors.Is(err, listener.ErrStopped):
		return nil
	case errors.Is(err, listener.ErrSlow) && policy == listener.OverflowDetach && !l.noFaults:
		return nil
	}
	return err
}

// take receives events until the consumer ends or the process stops it.
func (l *Life) take(ctx context.Context, leg *Leg, c receiver) error {
	for {
		e, err := c.Recv(ctx)
		gap := new(listener.GapError)
		switch {
		case errors.As(err, &gap):
			leg.Missed(gap.Dropped, gap.From, gap.Until)
			continue
		case err != nil:
			return err
		}
		if !l.handles(leg, e) {
			return nil
		}
	}
}
