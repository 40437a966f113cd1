package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/subscription"
)

// tail is the command tail.
type tail struct {
	connection `embed:""`

	Stream string `arg:"" help:"Stream to read, or '$$all' for all streams."`
	Count  int64  `short:"n" default:"10" placeholder:"N" help:"Print the last N events (default: ${default})."`
	Follow bool   `short:"f" help:"Then print new events until an interrupt or SIGTERM."`

	FilterType   []string `placeholder:"PREFIX" help:"Print only events whose type begins with PREFIX. Can be used several times."`
	FilterStream []string `placeholder:"PREFIX" help:"Print only events whose stream begins with PREFIX. Needs '$$all'. Can be used several times."`
}

// Validate is called by kong.
func (l *tail) Validate() error {
	if l.Count < 1 {
		return fmt.Errorf("--count must be at least 1, got %d", l.Count)
	}
	switch {
	case len(l.FilterType) > 0 && len(l.FilterStream) > 0:
		return errors.New("--filter-type and --filter-stream cannot be used together")
	case len(l.FilterStream) > 0 && l.Stream != eventstore.AllStreams:
		return fmt.Errorf("--filter-stream needs the stream %s, got %s", eventstore.AllStreams, l.Stream)
	}
	return l.check()
}

// filter returns the filter of the flags, and whether there is one.
func (l *tail) filter() (f eventstore.Filter, filtered bool) {
	switch {
	case len(l.FilterType) > 0:
		return eventstore.EventTypePrefix(l.FilterType...), true
	case len(l.FilterStream) > 0:
		return eventstore.StreamPrefix(l.FilterStream...), true
	}
	return f, false
}

// Run prints the events. With -f an interrupt is the normal end, and not an error.
func (l *tail) Run(ctx context.Context, std streams) error {
	err := l.withClient(ctx, std, func(c *eventstore.Client) error { return l.print(ctx, c, newPrinter(std.out)) })
	if l.Follow && ctx.Err() != nil {
		return nil //nolint:nilerr // it was interrupted
	}
	return err
}

func (l *tail) print(ctx context.Context, c *eventstore.Client, p *printer) error {
	last, err := l.last(ctx, c)
	if err != nil {
		return err
	}
	from := eventstore.Start
	for _, e := range slices.Backward(last) {
		if err := p.print(&e); err != nil {
			return err
		}
		from = e.Checkpoint()
	}
	if err := p.to.Flush(); err != nil || !l.Follow {
		return err
	}
	filter, _ := l.filter()
	s, err := subscription.Open(ctx, c, subscription.Config{Stream: l.Stream, From: from, Where: filter, Borrowed: true})
	if err != nil {
		return err
	}
	for e, err := range s.Events(ctx) {
		if err == nil {
			err = errors.Join(p.print(&e), p.to.Flush())
		}
		if err != nil {
			return errors.Join(err, s.Close())
		}
	}
	return s.Close()
}

// last reads the last events that match the filter, the newest first.
func (l *tail) last(ctx context.Context, c *eventstore.Client) (last []eventstore.ResolvedEvent, err error) {
	opts := []eventstore.ReadOption{eventstore.Backward()}
	filter, filtered := l.filter()
	switch {
	case filtered && l.Stream == eventstore.AllStreams:
		opts = append(opts, filter, eventstore.Limit(l.Count))
	case !filtered:
		opts = append(opts, eventstore.Limit(l.Count))
	}
	for e, err := range events(ctx, c, l.Stream, eventstore.End, opts...) {
		if l.Follow && errors.Is(err, eventstore.ErrStreamNotFound) {
			break // wait for the first event
		}
		if err != nil {
			return nil, err
		}
		if filtered && l.Stream != eventstore.AllStreams && !filter.Match(printedEvent(&e)) {
			continue
		}
		if last = append(last, e); int64(len(last)) == l.Count {
			break
		}
	}
	return last, nil
}
