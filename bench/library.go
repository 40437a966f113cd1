package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/persistent"
)

// libraryLoad uses this library as an ordinary program does: with credentials, retries, a context that can end, and
// event IDs from the library.
type libraryLoad struct {
	*contend.Task
	client *eventstore.Client
	ctx    context.Context //nolint:containedctx // it is for the whole process
	cancel context.CancelFunc
	value  any
	data   []byte
	group  *persistent.Subscription
	taken  int64 // number of messages that were received
}

func newLibrary(t *contend.Task) (contend.Load, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	var opts []eventstore.Option
	if t.Contender == traced {
		opts = append(opts, withTelemetry())
	}
	c, err := connectLibrary(ctx, t.GRPC, t.Addr, t.User, t.Password, opts...)
	if err != nil {
		cancel()
		return nil, err
	}
	l := &libraryLoad{Task: t, client: c, ctx: ctx, cancel: cancel}
	l.value, l.data = contend.Payload(t.Size)
	if t.Group != "" {
		if err := l.join(); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// connectLibrary takes the login over gRPC from addr, which both clients get as their connection string.
func connectLibrary(ctx context.Context, grpc bool, addr, user, password string, opts ...eventstore.Option) (*eventstore.Client, error) {
	if grpc {
		return eventstore.Connect(ctx, addr, opts...)
	}
	return eventstore.Connect(ctx, "tcp://"+addr, append(opts, eventstore.WithCredentials(user, password))...)
}

func (l *libraryLoad) Close() (err error) {
	defer l.cancel()
	if l.group != nil {
		err = l.group.Close()
	}
	return errors.Join(err, l.client.Close())
}

func (l *libraryLoad) Run(turn *contend.Turn) (ops int64, err error) {
	switch {
	case l.group != nil:
		return l.consume(turn)
	case l.CatchUp:
		for ; err == nil && turn.Next(); ops += int64(l.Events) {
			err = l.catchUp()
		}
		return ops, err
	case l.Read:
		return l.read(turn)
	case l.Async:
		return l.appendAsync(turn)
	}
	return turn.Callers(l.Streams(), func(stream string) error {
		_, err := l.client.AppendOne(l.ctx, stream, eventstore.Any, l.event())
		return err
	})
}

func (l *libraryLoad) event() eventstore.EventData {
	if l.Encode {
		return eventstore.JSONEvent(contend.EventType, l.value)
	}
	return eventstore.EventData{Type: contend.EventType, JSON: true, Data: l.data}
}

// appendAsync is a single caller with InFlight pending appends.
func (l *libraryLoad) appendAsync(turn *contend.Turn) (ops int64, err error) {
	ring := make([]*eventstore.PendingWrite, l.InFlight)
	for i := 0; turn.Next(); i = (i + 1) % len(ring) {
		if ring[i] != nil {
			if _, err := ring[i].Wait(l.ctx); err != nil {
				return ops, err
			}
			ops++
		}
		ring[i] = l.client.AppendAsync(l.ctx, l.Stream, eventstore.Any, []eventstore.EventData{l.event()})
	}
	for _, p := range ring {
		if p == nil {
			continue
		}
		if _, err := p.Wait(l.ctx); err != nil {
			return ops, err
		}
		ops++
	}
	return ops, nil
}

func (l *libraryLoad) read(turn *contend.Turn) (ops int64, err error) {
	var options []eventstore.ReadOption
	if l.Page > 0 {
		options = append(options, eventstore.PageSize(l.Page))
	}
	if !l.Owned {
		options = append(options, eventstore.Borrowed())
	}
	for turn.Next() {
		n := int64(0)
		for e, err := range l.client.ReadStream(l.ctx, l.Stream, eventstore.Start, options...) {
			if err != nil {
				return ops, err
			}
			if !contend.Check(n, e.Event.Number, e.Event.Data, l.Size) {
				return ops, fmt.Errorf("event %d is %+v", n, e.Event)
			}
			n++
		}
		if n != int64(l.Events) {
			return ops, fmt.Errorf("a stream of %d events, want %d", n, l.Events)
		}
		ops += n
	}
	return ops, nil
}
