package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// scavenge implements the scavenge command.
type scavenge struct {
	connection   `embed:""`
	output       `embed:""`
	confirmation `embed:""`
}

// Validate is called by kong.
func (s *scavenge) Validate() error { return s.check() }

// Help returns the text that kong prints below the command's summary.
func (*scavenge) Help() string {
	return "Scavenged events cannot be restored, but a scavenge does not remove every hidden event. " + scavengeLimits +
		"\n\nIn a cluster, each node must be scavenged separately: connect to each one in turn."
}

const scavengeLimits = "A scavenge keeps the last event of each stream that is not hard-deleted. " +
	"Servers before 22.10 also keep everything in the active chunk, which is up to the last 256 MiB of the log."

// Run starts a scavenge. Servers before 5.0 reply once it has finished, so Run prints the result. Later servers reply
// immediately, so Run prints only the scavenge's ID.
func (s *scavenge) Run(ctx context.Context, std stdio) error {
	return s.withWatchedClient(ctx, std, func(c *eventstore.Client) error {
		amount, err := s.amount(ctx, std, c)
		if err != nil {
			return err
		}

		_, _ = fmt.Fprintln(std.err, scavengeLimits)
		const what = "scavenge the node %s, which can permanently remove deleted, truncated and expired events%s"
		if err := s.confirm(ctx, std, what, c.State().Addr, amount); err != nil {
			return err
		}

		result, err := c.Scavenge(ctx)
		if err != nil {
			return err
		}

		if result.ID != "" {
			std.done("Started a scavenge of %s. Its result will be written to the $scavenges stream", c.State().Addr)
			return printRecord(s.output, std, struct {
				State string `json:"state"`
				ID    string `json:"id"`
			}{"started", result.ID})
		}

		std.done("Scavenged %s, which freed %s", c.State().Addr, counted(max(result.Saved, 0), "byte"))
		return printRecord(s.output, std, struct {
			State   string  `json:"state"`
			Seconds float64 `json:"seconds"`
			Saved   int64   `json:"removedBytes"`
		}{"done", result.Took.Seconds(), result.Saved})
	}, eventstore.WithRequireLeader(false)) // stay on the node to be scavenged, rather than switch to the leader
}

// amount returns the part of the confirmation prompt that says how many events the scavenge can remove.
func (s *scavenge) amount(ctx context.Context, std stdio, c *eventstore.Client) (string, error) {
	if s.Yes {
		return "", nil
	}

	if std.errTerminal {
		_, _ = fmt.Fprintln(std.err, "Reading $all to count the events. Pass --yes to skip this step.")
	}
	switch n, active, err := countRemovable(ctx, c, chunkSize); {
	case errors.Is(err, eventstore.ErrAccessDenied):
		return " (only users who may read $all can count them)", nil
	case errors.Is(err, errTooManyStreams):
		return " (there are too many streams to count them)", nil
	case err != nil:
		return "", err
	case n == 0:
		return " (none in application streams)", nil
	default:
		return fmt.Sprintf(" (up to %d in application streams, %d of them in the active chunk)", n, active), nil
	}
}

// chunkSize is the number of log positions in each chunk file of EventStoreDB.
const chunkSize = 256 << 20

// countRemovable counts the events that a scavenge can remove, both in total and in the active chunk, which is the log
// file still being written. chunk is the chunk size.
func countRemovable(ctx context.Context, c *eventstore.Client, chunk int64) (all, active int64, err error) {
	last, err := c.ReadEvent(ctx, eventstore.AllStreams, eventstore.End, eventstore.RawLinks())
	if err != nil {
		return 0, 0, err
	}

	found, err := scanStreams(ctx, c, "", scanMemory, last.Position.Commit/chunk*chunk)
	for name, s := range found {
		var kept int64 // how many of the stream's newest events survive a scavenge
		switch {
		case s.tombstone: // a hard-deleted stream keeps only its tombstone
		case s.deleted:
			kept = 1
		case s.hasMetadata && s.stored > 1:
			x, err := extentOf(ctx, c, name)
			if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) && !errors.Is(err, eventstore.ErrStreamDeleted) {
				return 0, 0, err
			}
			kept = max(x.Events(), 1)
		default:
			continue
		}

		all += max(s.stored-kept, 0)
		active += max(int64(s.recent)-kept, 0)
	}
	return all, active, err
}
