package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/seek"
)

// streamCommands is the command streams.
type streamCommands struct {
	List     listStreams    `cmd:"" help:"Print the streams, sorted by name. It reads $$all, and needs no projections."`
	Info     streamInfo     `cmd:"" help:"Print how many events a stream has, their times, and its metadata."`
	Delete   deleteStream   `cmd:"" help:"Delete a stream. Its events stay in $$all at least until a scavenge."`
	Truncate truncateStream `cmd:"" help:"Hide the events of a stream before an event number."`
	Metadata streamMetadata `cmd:"" help:"Print or change the metadata of a stream."`
	ACL      streamACL      `cmd:"" name:"acl" help:"Print or change the access list of a stream."`
}

// Help is called by kong. It is the text below the summary.
func (*streamCommands) Help() string {
	return "Deleted, truncated and expired events are hidden from reads of their stream. They stay in $all and on the disk " +
		"at least until a scavenge: see eventstore help scavenge."
}

// oneStream has the arguments of a command for one stream.
type oneStream struct {
	connection `embed:""`

	Stream string `arg:"" help:"Name of the stream."`
}

// singleStream is oneStream for the commands that do not work on $all.
type singleStream struct {
	oneStream `embed:""`
}

// Validate is called by kong.
func (s *singleStream) Validate() error {
	if s.Stream == eventstore.AllStreams {
		return fmt.Errorf("this command needs a single stream, got %s", s.Stream)
	}
	return s.check()
}

type streamInfo struct {
	singleStream `embed:""`
	output       `embed:""`
}

// Run prints the state of the stream.
func (s *streamInfo) Run(ctx context.Context, std streams) error {
	return s.manage(ctx, std, func(c *eventstore.Client) error {
		x, err := extentOf(ctx, c, s.Stream)
		if err != nil {
			return err
		}
		m, err := c.Metadata(ctx, s.Stream)
		if err != nil { // the user may have the right to read only the events
			printError(std.err, err)
		}
		metadata, _, _ := splitBytes(m.Raw, true)
		if metadata == nil && err == nil && m.Raw != nil { // servers accept more than JSON
			metadata, _ = m.MarshalJSON()
		}
		return printRecord(s.output, std, struct {
			Stream   string          `json:"stream"`
			Events   int64           `json:"events"`
			First    int64           `json:"firstEvent"`
			Last     int64           `json:"lastEvent"`
			Oldest   time.Time       `json:"oldest,omitzero"`
			Newest   time.Time       `json:"newest,omitzero"`
			Metadata json.RawMessage `json:"metadata,omitempty"`
		}{s.Stream, x.Events(), x.First, x.Last, x.Oldest, x.Newest, metadata})
	})
}

type deleteStream struct {
	singleStream `embed:""`
	confirmation `embed:""`

	Hard bool `help:"Also block its name, so that it can never be used again."`
}

// Run deletes the stream. It fails if the stream gets more events while the user is asked.
func (d *deleteStream) Run(ctx context.Context, std streams) error {
	return d.manage(ctx, std, func(c *eventstore.Client) error {
		x, err := extentOf(ctx, c, d.Stream)
		expected := eventstore.ExpectedVersion(x.Last)
		if d.Hard && errors.Is(err, eventstore.ErrStreamNotFound) {
			if m, _ := c.Metadata(ctx, d.Stream); m.SoftDeleted() {
				err = nil
			}
		}
		if err != nil {
			return err
		}
		if d.Yes {
			expected = eventstore.Any
		}
		remove, how := c.Delete, "and its metadata"
		if d.Hard {
			remove, how = c.HardDelete, "and block its name, so that it can never be used again"
		}
		if err := d.confirm(ctx, std, "delete the stream %q with %s %s", d.Stream, counted(x.Events(), "event"), how); err != nil {
			return err
		}
		_, err = remove(ctx, d.Stream, expected)
		return std.doneUnless(err, "Deleted the stream %q. Its events stay in $all and on the disk at least until a scavenge", d.Stream)
	})
}

type truncateStream struct {
	singleStream `embed:""`
	confirmation `embed:""`

	Before int64 `required:"" placeholder:"N" help:"Number of the first event to keep."`
}

// Run truncates the stream.
func (t *truncateStream) Run(ctx context.Context, std streams) error {
	return t.manage(ctx, std, func(c *eventstore.Client) error {
		x, err := extentOf(ctx, c, t.Stream)
		switch {
		case err != nil:
			return err
		case t.Before < 0 || t.Before > x.Last+1: // a higher number would also hide events that are written later
			return fmt.Errorf("--before must be 0 to %d, because the last event of %q is %d, got %d", x.Last+1, t.Stream, x.Last, t.Before)
		}
		if err := t.confirmHiding(ctx, std, t.Stream, x, t.Before); err != nil {
			return err
		}
		hidden := counted(max(t.Before-x.First, 0), "event")
		return std.doneUnless(c.TruncateBefore(ctx, t.Stream, t.Before), "Truncated the stream %q, which hid %s", t.Stream, hidden)
	})
}

// confirmHiding asks if events before the number first can be read now.
func (c confirmation) confirmHiding(ctx context.Context, std streams, stream string, x seek.Extent, first int64) error {
	if first <= x.First {
		return nil
	}
	return c.confirm(ctx, std, "hide %d of the %s of the stream %q, and a scavenge can then remove them permanently", first-x.First, counted(x.Events(), "event"), stream)
}
