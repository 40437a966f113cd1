package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// scavenge is the command scavenge.
type scavenge struct {
	connection   `embed:""`
	output       `embed:""`
	confirmation `embed:""`
}

// Validate is called by kong.
func (s *scavenge) Validate() error { return s.check() }

// Run starts a scavenge. Servers before 5.0 reply when it has ended, and later ones at once.
func (s *scavenge) Run(ctx context.Context, std streams) error {
	return s.manage(ctx, std, func(c *eventstore.Client) error {
		amount := "all deleted, truncated and expired events"
		if !s.Yes {
			if std.errTerminal {
				_, _ = fmt.Fprintln(std.err, "Reading $all to count the events. --yes skips this.")
			}
			switch n, err := countHidden(ctx, c); {
			case errors.Is(err, eventstore.ErrAccessDenied):
				amount += " (only users who may read $all can count them)"
			case errors.Is(err, errTooManyStreams):
				amount += " (there are too many streams to count them)"
			case err != nil:
				return err
			default:
				amount += fmt.Sprintf(" (%d in the streams of applications)", n)
			}
		}
		if err := s.confirm(ctx, std, "remove %s from %s for good", amount, c.State().Addr); err != nil {
			return err
		}
		result, err := c.Scavenge(ctx)
		if err != nil {
			return err
		}
		if result.ID != "" {
			return printRecord(s.output, std, struct {
				State string `json:"state"`
				ID    string `json:"id"`
			}{"started", result.ID})
		}
		return printRecord(s.output, std, struct {
			State   string  `json:"state"`
			Seconds float64 `json:"seconds"`
			Saved   int64   `json:"removedBytes"`
		}{"done", result.Took.Seconds(), result.Saved})
	})
}

// countHidden returns how many events are in the log, but cannot be read from their streams.
func countHidden(ctx context.Context, c *eventstore.Client) (hidden int64, err error) {
	found, err := scanStreams(ctx, c, "", scanMemory)
	for name, s := range found {
		switch {
		case s.deleted:
			hidden += s.stored
		case s.hasMetadata && s.stored > 0:
			x, err := extentOf(ctx, c, name)
			if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) && !errors.Is(err, eventstore.ErrStreamDeleted) {
				return 0, err
			}
			hidden += max(s.stored-x.Events(), 0)
		}
	}
	return hidden, err
}
