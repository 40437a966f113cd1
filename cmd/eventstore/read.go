package main

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
)

// read is the command read.
type read struct {
	connection `embed:""`

	Stream   string `arg:"" help:"Stream to read, or '$$all' for all streams."`
	From     string `placeholder:"EVENT" help:"First event to print: an event number, start or end. For $$all a position such as C:1/P:1. The default is start, and end with --backward."`
	Backward bool   `help:"Read from newer to older events."`
	Count    int64  `placeholder:"N" help:"Print at most N events."`

	from eventstore.Checkpoint
}

// Validate is called by kong.
func (r *read) Validate() error {
	switch {
	case r.Count < 0:
		return fmt.Errorf("--count must not be negative, got %d", r.Count)
	case r.From == "" && r.Backward:
		r.from = eventstore.End
	case r.From == "", r.From == "start":
		r.from = eventstore.Start
	case r.From == "end":
		r.from = eventstore.End
	default:
		if err := r.from.UnmarshalText([]byte("at " + r.From)); err != nil {
			return fmt.Errorf("--from must be an event number, a position such as C:1/P:1, start or end, got %q", r.From)
		}
	}
	return r.check()
}

// Run prints the events.
func (r *read) Run(ctx context.Context, std streams) error {
	return r.withClient(ctx, std, func(c *eventstore.Client) (err error) {
		p := newPrinter(std.out)
		defer func() { err = errors.Join(err, p.to.Flush()) }()
		var opts []eventstore.ReadOption
		if r.Backward {
			opts = append(opts, eventstore.Backward())
		}
		if r.Count > 0 {
			opts = append(opts, eventstore.Limit(r.Count))
		}
		for e, err := range events(ctx, c, r.Stream, r.from, opts...) {
			if err != nil {
				return err
			}
			if err := p.print(&e); err != nil {
				return err
			}
		}
		return nil
	})
}

// events reads one stream or all streams.
func events(ctx context.Context, c *eventstore.Client, stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) iter.Seq2[eventstore.ResolvedEvent, error] {
	if stream == eventstore.AllStreams {
		return c.ReadAll(ctx, from, opts...)
	}
	return c.ReadStream(ctx, stream, from, opts...)
}
