package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
)

// groupCommands implements the groups command.
type groupCommands struct {
	List    listGroups    `cmd:"" help:"List the groups and their lag."`
	Info    groupInfo     `cmd:"" help:"Show the settings, progress and consumers of a group."`
	Create  createGroup   `cmd:"" help:"Create a group."`
	Update  updateGroup   `cmd:"" help:"Change the given settings of a group and keep the rest."`
	Delete  deleteGroup   `cmd:"" help:"Delete a group, including its checkpoint and parked messages."`
	Parked  listParked    `cmd:"" help:"List the newest parked (dead-lettered) messages of a group, or count them by reason."`
	Replay  replayParked  `cmd:"" help:"Redeliver parked messages of a group."`
	Discard discardParked `cmd:"" help:"Discard parked messages of a group without redelivering them."`
}

// oneGroup holds the arguments that identify a group.
type oneGroup struct {
	httpConnection `embed:""`

	Stream string `arg:"" help:"Stream that the group subscribes to, or '$$all'."`
	Group  string `arg:"" help:"Name of the group."`
}

func (g *oneGroup) String() string { return fmt.Sprintf("the group %q of %q", g.Group, g.Stream) }

// tcpTimeout is the timeout for the optional TCP connection of a groups command. If it expires, the command continues
// without that connection.
const tcpTimeout = 2 * time.Second

// withGroups calls f with an admin client for the leader, which can also read the internal streams of groups.
//
// On servers before version 20, those reads need a TCP connection. The admin client cannot work out the TCP address
// from --http, so withGroups tries to open that connection itself.
func (c *httpConnection) withGroups(ctx context.Context, std stdio, f func(*admin.Admin) error) error {
	return c.withLeader(ctx, std, func(a *admin.Admin) error {
		// If the user gave only --http, do not connect to the default address. It may belong to a different server.
		onlyHTTP := c.HTTP != "" && c.Connect == "" && os.Getenv(urlVariable) == "" && c.target.Addr == "127.0.0.1:1113"
		if c.httpURL == "" || onlyHTTP || strings.HasSuffix(a.URL(), "://"+c.target.Addr) {
			return f(a)
		}

		limited, cancel := context.WithTimeout(ctx, tcpTimeout)
		defer cancel()
		client, err := c.connect(limited, std)
		if err != nil {
			return f(a)
		}
		return errors.Join(f(a.WithClient(client)), client.Close())
	})
}

// withGroup fetches the group's current state and passes it to f.
func (g *oneGroup) withGroup(ctx context.Context, std stdio, f func(*admin.Admin, *admin.Group) error) error {
	return g.withGroups(ctx, std, func(a *admin.Admin) error {
		group, err := a.Group(ctx, g.Stream, g.Group)
		if err != nil {
			return err
		}
		return f(a, &group)
	})
}

type deleteGroup struct {
	oneGroup     `embed:""`
	confirmation `embed:""`
}

// Validate is called by kong.
func (d *deleteGroup) Validate() error { return d.checkWith(d.HTTP) }

// isMissing reports whether the group is known not to exist. It asks over HTTP, because the TCP protocol cannot look up
// groups, and returns false if that fails.
func (d *deleteGroup) isMissing(ctx context.Context, std stdio) bool {
	a, err := d.leader(ctx, std)
	if err != nil {
		return false
	}

	// List the stream's groups instead of fetching this group. Real servers return 404 for an existing group if its
	// name contains a slash.
	groups, err := a.GroupsOf(ctx, d.Stream)
	return err == nil && !slices.ContainsFunc(groups, func(g admin.Group) bool { return g.Name == d.Group })
}

// Run deletes the group. Before it asks for confirmation, it checks over HTTP that the group exists, if it can.
func (d *deleteGroup) Run(ctx context.Context, std stdio) error {
	return d.withWatchedClient(ctx, std, func(c *eventstore.Client) error {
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
		return std.doneUnless(persistent.Delete(ctx, c, d.Stream, d.Group), "Deleted %s", &d.oneGroup)
	})
}
