package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
)

// groupCommands is the command groups.
type groupCommands struct {
	List   listGroups   `cmd:"" help:"Print the groups with their lag."`
	Info   groupInfo    `cmd:"" help:"Print the settings of a group."`
	Create createGroup  `cmd:"" help:"Create a group."`
	Update updateGroup  `cmd:"" help:"Change settings of a group, and keep the others."`
	Delete deleteGroup  `cmd:"" help:"Delete a group with its checkpoint and its parked messages."`
	Parked listParked   `cmd:"" help:"Print the newest parked messages of a group, with their reasons."`
	Replay replayParked `cmd:"" help:"Deliver the parked messages of a group again."`
}

// oneGroup has the arguments of a command for one group.
type oneGroup struct {
	httpConnection `embed:""`

	Stream string `arg:"" help:"Stream of the group, or '$$all'."`
	Group  string `arg:"" help:"Name of the group."`
}

func (g *oneGroup) String() string { return fmt.Sprintf("the group %q of %q", g.Group, g.Stream) }

// withGroup calls f with the present state of the group.
func (g *oneGroup) withGroup(ctx context.Context, std streams, f func(*admin.Admin, *admin.Group) error) error {
	return g.withLeader(ctx, std, func(a *admin.Admin) error {
		group, err := a.Group(ctx, g.Stream, g.Group)
		if err != nil {
			return err
		}
		return f(a, &group)
	})
}

type listGroups struct {
	httpConnection `embed:""`
	output         `embed:""`

	Stream string `arg:"" optional:"" help:"Print only the groups of this stream."`
}

// Run prints the groups.
func (l *listGroups) Run(ctx context.Context, std streams) error {
	type row struct {
		Stream    string `json:"stream"`
		Group     string `json:"group"`
		Status    string `json:"status"`
		Consumers int    `json:"consumers"`
		Lag       int64  `json:"lag"`
		InFlight  int    `json:"inFlight"`
		Parked    *int64 `json:"parked,omitempty"` // nil if the user may not count them
	}
	return l.withLeader(ctx, std, func(a *admin.Admin) (err error) {
		var groups []admin.Group
		if l.Stream == "" {
			groups, err = a.Groups(ctx)
		} else {
			groups, err = a.GroupsOf(ctx, l.Stream)
		}
		if err != nil {
			return err
		}
		rows := make([]row, len(groups))
		for i, g := range groups {
			rows[i] = row{g.Stream, g.Name, g.Status, g.Connections, g.Lag(), g.InFlight, nil}
			switch parked, err := a.ParkedCount(ctx, g.Stream, g.Name); {
			case err == nil:
				rows[i].Parked = &parked
			case !errors.Is(err, eventstore.ErrAccessDenied) && !errors.Is(err, admin.ErrNotFound):
				return err
			}
		}
		return printRows(l.output, std, rows...)
	})
}

type deleteGroup struct {
	oneGroup     `embed:""`
	confirmation `embed:""`
}

// Validate is called by kong.
func (d *deleteGroup) Validate() error { return d.checkWith(d.HTTP) }

// isMissing reports whether the HTTP API lists the groups without this one. The TCP protocol has no such request, and
// real servers give 404 also for a group that exists, if its name has a slash.
func (d *deleteGroup) isMissing(ctx context.Context, std streams) bool {
	a, err := d.leader(ctx, std)
	if err != nil {
		return false
	}
	groups, err := a.Groups(ctx)
	return err == nil && !slices.ContainsFunc(groups, func(g admin.Group) bool { return g.Stream == d.Stream && g.Name == d.Group })
}

// Run deletes the group. Before it asks for confirmation, it checks over HTTP that the group exists, if it can.
func (d *deleteGroup) Run(ctx context.Context, std streams) error {
	return d.manage(ctx, std, func(c *eventstore.Client) error {
		if !d.Yes && d.isMissing(ctx, std) {
			return fmt.Errorf("%s does not exist: see eventstore groups list", &d.oneGroup)
		}
		parked, err := extentOf(ctx, c, admin.ParkedStream(d.Stream, d.Group))
		amount := counted(parked.Events(), "parked message")
		if errors.Is(err, eventstore.ErrAccessDenied) {
			amount = "its parked messages, which only administrators can count"
		} else if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
			return err
		}
		if err := d.confirm(ctx, std, "delete %s with its checkpoint and %s", &d.oneGroup, amount); err != nil {
			return err
		}
		return persistent.Delete(ctx, c, d.Stream, d.Group)
	})
}

type listParked struct {
	oneGroup `embed:""`
	output   `embed:""`

	Count int `default:"1000" placeholder:"N" help:"Print at most N messages, 1 to 1000 (default: ${default})."`
}

// Validate is called by kong.
func (l *listParked) Validate() error {
	if l.Count < 1 || l.Count > 1000 {
		return fmt.Errorf("--count must be 1 to 1000, got %d", l.Count)
	}
	return l.check()
}

// Run prints the parked messages, the newest first. It says if there are more.
func (l *listParked) Run(ctx context.Context, std streams) error {
	type row struct {
		Stream string    `json:"stream"`
		Number int64     `json:"number"`
		Type   string    `json:"type"`
		Parked time.Time `json:"parked,omitzero"`
		Reason string    `json:"reason"`
	}
	return l.withGroup(ctx, std, func(a *admin.Admin, _ *admin.Group) error {
		parked, err := a.Parked(ctx, l.Stream, l.Group, l.Count)
		var rows []row
		for _, m := range parked {
			rows = append(rows, row{m.Stream, m.EventNumber, m.EventType, m.Added, m.Reason})
		}
		if err = errors.Join(err, printRows(l.output, std, rows...)); err != nil || len(rows) < l.Count {
			return err
		}
		all, err := a.ParkedCount(ctx, l.Stream, l.Group)
		if all > int64(len(rows)) {
			_, _ = fmt.Fprintf(std.err, "These are the newest %d of %d parked messages.\n", len(rows), all)
		}
		return err
	})
}

type replayParked struct {
	oneGroup     `embed:""`
	confirmation `embed:""`
}

// Run replays the parked messages. It fails if more are parked while the user is asked.
func (r *replayParked) Run(ctx context.Context, std streams) error {
	return r.withGroup(ctx, std, func(a *admin.Admin, _ *admin.Group) error {
		parked, err := a.ParkedCount(ctx, r.Stream, r.Group)
		amount, counts := counted(parked, "parked message"), err == nil
		switch {
		case errors.Is(err, eventstore.ErrAccessDenied): // operators may replay them
			amount = "all parked messages (only administrators can count them)"
		case err != nil:
			return err
		case parked == 0:
			_, _ = fmt.Fprintln(std.err, "The group has no parked messages.")
			return nil
		}
		if err := r.confirm(ctx, std, "deliver %s to %s again", amount, &r.oneGroup); err != nil {
			return err
		}
		if counts && !r.Yes {
			if now, err := a.ParkedCount(ctx, r.Stream, r.Group); err != nil {
				return err
			} else if now > parked {
				return fmt.Errorf("nothing was replayed, because the group now has %s: repeat the command", counted(now, "parked message"))
			}
		}
		return a.ReplayParked(ctx, r.Stream, r.Group)
	})
}
