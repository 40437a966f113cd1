package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// read is the command read.
type read struct {
	connection `embed:""`

	Stream   string `arg:"" help:"Stream to read, or '$$all' for all streams."`
	From     string `placeholder:"EVENT" help:"First event to print: an event number, a position such as C:1/P:1 for $$all, a time such as 2026-01-31T12:00:00Z, an age such as 15m, start or end. The default is start, and end with --backward."`
	Backward bool   `help:"Read from newer to older events."`
	Count    int64  `placeholder:"N" help:"Print at most N events."`

	filters `embed:""`

	from origin
}

// Validate is called by kong.
func (r *read) Validate() (err error) {
	switch {
	case r.Count < 0:
		return fmt.Errorf("--count must not be negative, got %d", r.Count)
	case r.From != "":
		r.from, err = parseOrigin(r.From)
	case r.Backward:
		r.from.checkpoint = eventstore.End
	}
	return cmp.Or(err, r.checkFilters(r.Stream), r.check())
}

// Run prints the events.
func (r *read) Run(ctx context.Context, std streams) error {
	return r.withClient(ctx, std, func(c *eventstore.Client) error {
		from, found, err := r.from.find(ctx, c, r.Stream, r.Backward)
		if err != nil || !found {
			return err
		}
		var opts []eventstore.ReadOption
		if r.Backward {
			opts = append(opts, eventstore.Backward())
		}
		p := newPrinter(std.out)
		return errors.Join(p.printAll(r.events(ctx, c, r.Stream, from, r.Count, opts...)), p.to.Flush())
	})
}
