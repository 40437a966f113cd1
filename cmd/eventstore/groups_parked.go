package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

type listParked struct {
	oneGroup `embed:""`
	output   `embed:""`

	Count    int  `default:"1000" placeholder:"N" help:"Print at most N messages or reasons, from 1 to 1000 (default: ${default})."`
	ByReason bool `help:"Count the newest 10,000 messages by reason, and print the most frequent reason first."`
}

// Validate is called by kong.
func (l *listParked) Validate() error {
	if l.Count < 1 || l.Count > 1000 {
		return fmt.Errorf("--count must be between 1 and 1000, got %d", l.Count)
	}
	return l.check()
}

// Run prints the parked messages or their reasons, and reports on standard error if the list is incomplete.
func (l *listParked) Run(ctx context.Context, std stdio) error {
	return l.withGroup(ctx, std, func(a *admin.Admin, g *admin.Group) error {
		show, what := l.printMessages, "are the newest"
		if l.ByReason {
			show, what = l.printReasons, "reasons cover"
		}

		shown, err := show(ctx, std, a)
		if all, _ := g.Parked(); err == nil && all > shown {
			_, _ = fmt.Fprintf(std.err, "These %s %d of %d parked messages.\n", what, shown, all)
		}
		return err
	})
}

func (l *listParked) printMessages(ctx context.Context, std stdio, a *admin.Admin) (int64, error) {
	type line struct {
		Stream       string    `json:"stream"`
		Number       int64     `json:"number"`
		Type         string    `json:"type"`
		Parked       time.Time `json:"parked,omitzero"`
		Reason       string    `json:"reason"`
		ParkedNumber int64     `json:"parkedNumber"`
	}
	type row struct { // in a table, the reason comes last because it can be long
		ParkedNumber int64     `json:"parkedNumber"`
		Stream       string    `json:"stream"`
		Number       int64     `json:"number"`
		Type         string    `json:"type"`
		Parked       time.Time `json:"parked"`
		Reason       string    `json:"reason"`
	}

	parked, err := a.Parked(ctx, l.Stream, l.Group, l.Count)
	if err != nil {
		return 0, err
	}

	rows := make([]any, len(parked))
	for i, m := range parked {
		if l.isTable(std) {
			rows[i] = row{m.Number, m.Stream, m.EventNumber, m.EventType, m.Added, m.Reason}
		} else {
			rows[i] = line{m.Stream, m.EventNumber, m.EventType, m.Added, m.Reason, m.Number}
		}
	}
	return int64(len(rows)), printRows(l.output, std, rows...)
}

func (l *listParked) printReasons(ctx context.Context, std stdio, a *admin.Admin) (messages int64, err error) {
	type row struct {
		Count        int64     `json:"count"`
		OldestNumber int64     `json:"oldestNumber"`
		NewestNumber int64     `json:"newestNumber"`
		FirstParked  time.Time `json:"firstParked,omitzero"`
		LastParked   time.Time `json:"lastParked,omitzero"`
		Reason       string    `json:"reason"`
	}

	reasons, err := a.ParkedByReason(ctx, l.Stream, l.Group)
	if err != nil {
		return 0, err
	}

	rows := make([]row, min(len(reasons), l.Count))
	for i := range rows {
		r := &reasons[i]
		rows[i] = row{r.Count, r.Oldest.Number, r.Newest.Number, r.Oldest.Added, r.Newest.Added, r.Reason}
		messages += r.Count
	}
	return messages, printRows(l.output, std, rows...)
}

// countUpTo counts the group's parked (dead-letter) messages whose number is <= last. It fails if none of them has
// exactly that number.
func (g *oneGroup) countUpTo(ctx context.Context, a *admin.Admin, last int64) (int64, error) {
	// Fetch the newest message first, and the total second. If a message is parked in between, our result is one too
	// high. In the opposite order it would be too low, and leave out a message that the user asked for.
	newest, err := a.Parked(ctx, g.Stream, g.Group, 1)
	if err != nil {
		return 0, err
	}
	all, err := a.ParkedCount(ctx, g.Stream, g.Group)
	if err != nil {
		return 0, err
	}

	if len(newest) == 0 || all == 0 {
		return 0, fmt.Errorf("%s has no parked messages", g)
	}
	oldest := newest[0].Number - all + 1
	if last < oldest || last > newest[0].Number {
		return 0, fmt.Errorf("--up-to must be a parked number shown by eventstore groups parked, currently %d to %d, got %d", oldest, newest[0].Number, last)
	}
	return last - oldest + 1, nil
}

type replayParked struct {
	oneGroup     `embed:""`
	confirmation `embed:""`

	UpTo *int64 `placeholder:"N" help:"Replay only the message with parked number N and all older ones. Requires server version 20.6 or later."`
}

// Run replays the parked messages.
func (r *replayParked) Run(ctx context.Context, std stdio) error {
	return r.withGroup(ctx, std, func(a *admin.Admin, g *admin.Group) error {
		parked, isCounted := g.Parked()
		mayHaveParked := parked > 0 || !isCounted
		if mayHaveParked && g.Connections == 0 {
			_, _ = fmt.Fprintln(std.err, "Warning: no worker is connected. The server keeps replayed messages only in memory, "+
				"so a restart, an election or an update of the group loses them. Start a worker first.")
		}

		if r.UpTo == nil {
			return r.replayAll(ctx, std, a)
		}

		if err := checkPartialReplay(ctx, a); err != nil {
			return err
		}
		n, err := r.countUpTo(ctx, a, *r.UpTo)
		if err != nil {
			return err
		}

		amount := counted(n, "parked message")
		if err := r.confirm(ctx, std, "replay %s, up to parked number %d, to %s", amount, *r.UpTo, &r.oneGroup); err != nil {
			return err
		}
		return std.doneUnless(a.ReplayParkedUpTo(ctx, r.Stream, r.Group, *r.UpTo+1), "Replayed %s to %s", amount, &r.oneGroup)
	})
}

// checkPartialReplay returns an error if the server is too old for --up-to. Checking early avoids asking the user to
// confirm a replay that cannot work.
func checkPartialReplay(ctx context.Context, a *admin.Admin) error {
	info, err := a.Info(ctx)
	var major int
	if _, parseErr := fmt.Sscanf(info.Version, "%d.", &major); parseErr == nil && major < 20 {
		return fmt.Errorf("server version %s can only replay all parked messages at once: omit --up-to", info.Version)
	}
	return err
}

// replayAll replays all parked messages after asking for confirmation. It fails if more messages were parked while the
// user was deciding.
func (r *replayParked) replayAll(ctx context.Context, std stdio, a *admin.Admin) error {
	parked, err := a.ParkedCount(ctx, r.Stream, r.Group)
	amount, isCounted := counted(parked, "parked message"), err == nil
	switch {
	case errors.Is(err, eventstore.ErrAccessDenied): // operators may replay parked messages but not count them
		amount = "all parked messages (only administrators can count them)"
	case err != nil:
		return err
	case parked == 0:
		_, _ = fmt.Fprintln(std.err, "The group has no parked messages.")
		return nil
	}

	if err := r.confirm(ctx, std, "replay %s to %s", amount, &r.oneGroup); err != nil {
		return err
	}

	if isCounted && !r.Yes {
		if now, err := a.ParkedCount(ctx, r.Stream, r.Group); err != nil {
			return err
		} else if now > parked {
			return fmt.Errorf("nothing was replayed because the group now has %s: run the command again", counted(now, "parked message"))
		}
	}

	return std.doneUnless(a.ReplayParked(ctx, r.Stream, r.Group), "Replayed %s to %s", amount, &r.oneGroup)
}

type discardParked struct {
	oneGroup     `embed:""`
	confirmation `embed:""`

	UpTo int64 `required:"" placeholder:"N" help:"Discard the message with parked number N and all older ones."`
}

// Run discards parked messages. Messages that are parked during the confirmation prompt have higher numbers, so they
// are kept.
func (d *discardParked) Run(ctx context.Context, std stdio) error {
	return d.withGroup(ctx, std, func(a *admin.Admin, _ *admin.Group) error {
		n, err := d.countUpTo(ctx, a, d.UpTo)
		if err != nil {
			return err
		}

		amount := counted(n, "parked message")
		if err := d.confirm(ctx, std, "discard %s of %s, up to parked number %d, without redelivery", amount, &d.oneGroup, d.UpTo); err != nil {
			return err
		}
		return std.doneUnless(a.DiscardParkedUpTo(ctx, d.Stream, d.Group, d.UpTo+1), "Discarded %s of %s", amount, &d.oneGroup)
	})
}
