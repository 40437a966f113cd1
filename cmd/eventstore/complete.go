package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/cli/program"
	"github.com/goeventstore/eventstore/server"
)

// Limits for shell completions that have to query the server.
const (
	completionTimeout    = time.Second
	maxStreamCompletions = 1000 // maximum number of stream names to suggest
)

// completions returns the values that the shell should suggest for a flag or argument. It returns nil on failure.
func completions(ctx context.Context, r program.Request) []string {
	command, flag := r.Command.Path(), r.Value.Flag
	group, _, _ := strings.Cut(command, " ")
	switch name := r.Value.Name; {
	case program.IsConnectionFlag(flag) && command != "gateway",
		flag == nil && (command == "context use" || command == "context delete"):
		names, _ := contextNames()
		return names
	case name == "dialect":
		return server.DialectNames()
	case name == "from":
		return []string{"start", "end"}
	case name == "expected":
		return []string{"any", "none", "exists"}
	case name == "stream" && group == "groups" && command != "groups create", name == "group" && command != "groups create":
		return askServer(ctx, r, groupNames)
	case (name == "stream" || name == "prefix" || name == "exclude" || name == "listener") && command != "import":
		return askServer(ctx, r, streamNames)
	case name == "login" && command != "users create":
		return askServer(ctx, r, userNames)
	case name == "name" && group == "projections" && command != "projections create":
		return askServer(ctx, r, projectionNames)
	}
	return nil
}

// askServer calls list to fetch suggestions from the server that the command would use, and sorts them. list gets no
// standard streams, so it cannot prompt for a password or print anything.
func askServer(ctx context.Context, r program.Request, list func(context.Context, *remote, program.Request) ([]string, error)) []string {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()

	to := httpConnection{connection: connection{Connect: r.Given["connect"]}, HTTP: r.Given["http"]}
	if to.check() != nil {
		return nil
	}

	names, err := list(ctx, &to.remote, r)
	if err != nil {
		return nil
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// streamNames returns the names of the most recently written streams. Servers cannot list their streams, so it reads
// $all backward until it has enough names or ctx expires.
func streamNames(ctx context.Context, to *remote, r program.Request) (names []string, err error) {
	where := eventstore.StreamRegexp(`^(\$\$)?[^\$]`) // application streams and their metadata streams
	if r.Prefix != "" {
		where = eventstore.StreamPrefix(r.Prefix, "$$"+r.Prefix)
	}
	if command := r.Command.Path(); r.Prefix != "" && (command == "read" || command == "tail" || command == "groups create") {
		names = append(names, eventstore.AllStreams)
	}

	err = to.withClient(ctx, stdio{}, func(c *eventstore.Client) error {
		seen := map[string]bool{}
		for resolved, err := range c.ReadAll(ctx, eventstore.End, where, eventstore.Backward(), eventstore.RawLinks(), eventstore.Borrowed()) {
			if err != nil && ctx.Err() == nil {
				return err
			}
			if err != nil || len(names) >= maxStreamCompletions {
				break
			}

			e := resolved.Original()
			name, isMetadata := strings.CutPrefix(e.Stream, "$$")
			if seen[name] {
				continue
			}

			var m eventstore.StreamMetadata
			softDeleted := isMetadata && json.Unmarshal(e.Data, &m) == nil && m.SoftDeleted()
			deleted := streamcopy.IsTombstone(e) || softDeleted
			if isMetadata && !deleted {
				continue
			}

			name = strings.Clone(name)
			seen[name] = true
			if !deleted {
				names = append(names, name)
			}
		}
		return nil
	})
	return names, err
}

// groupNames suggests values for a command on a group. For the stream argument, it returns the streams that have
// groups. For the group argument, it returns the groups of the stream that the user has typed.
func groupNames(ctx context.Context, to *remote, r program.Request) (names []string, err error) {
	add := func(stream, group string) {
		if r.Value.Name == "stream" {
			names = append(names, stream)
		} else if stream == r.Given["stream"] {
			names = append(names, group)
		}
	}

	// Read the groups from their configuration stream first, because that works without the HTTP API.
	err = to.withClient(ctx, stdio{}, func(c *eventstore.Client) error {
		groups, err := groupconfig.Read(ctx, c)
		for _, g := range groups {
			add(g.Stream, g.Name)
		}
		return err
	})

	// If the user may not read the configuration, fall back to the HTTP API, which needs no administrator.
	if errors.Is(err, eventstore.ErrAccessDenied) {
		err = to.withLeader(ctx, stdio{}, func(a *admin.Admin) error {
			groups, err := a.Groups(ctx)
			for _, g := range groups {
				add(g.Stream, g.Name)
			}
			return err
		})
	}
	return names, err
}

func userNames(ctx context.Context, to *remote, _ program.Request) (names []string, err error) {
	err = to.withAdmin(ctx, stdio{}, func(a *admin.Admin) error {
		users, err := a.Users(ctx)
		for _, u := range users {
			names = append(names, u.Login)
		}
		return err
	})
	return names, err
}

func projectionNames(ctx context.Context, to *remote, _ program.Request) (names []string, err error) {
	err = to.withLeader(ctx, stdio{}, func(a *admin.Admin) error {
		projections, err := a.Projections(ctx)
		for _, p := range projections {
			names = append(names, p.Name)
		}
		return err
	})
	return names, err
}
