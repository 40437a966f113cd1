package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// read implements the read command.
type read struct {
	connection `embed:""`

	Stream   string `arg:"" help:"Stream to read, '$$all' for all streams, or an index such as '$$idx-ce-account'."`
	From     string `placeholder:"EVENT" help:"First event to print: an event number, a position such as C:1/P:1 in $$all or an index, a time such as 2026-01-31T12:00:00Z, an age such as 15m, start or end (default: start, or end with --backward)."`
	Backward bool   `help:"Read from newest to oldest."`
	Count    int64  `placeholder:"N" help:"Print at most N events."`

	view `embed:""`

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
func (r *read) Run(ctx context.Context, std stdio) error {
	return r.withClient(ctx, std, func(c *eventstore.Client) error {
		source := r.source(r.Stream)
		from, found, err := r.from.find(ctx, c, source.stream, r.Backward)
		if err != nil || !found {
			return err
		}

		var opts []eventstore.ReadOption
		if r.Backward {
			opts = append(opts, eventstore.Backward())
		}
		p := newPrinter(r.output, std, outputBuffer)
		return errors.Join(p.printAll(source.events(ctx, c, from, r.Count, opts...)), p.flush())
	})
}
