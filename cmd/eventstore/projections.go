package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/admin"
)

// projectionCommands implements the projections command.
type projectionCommands struct {
	List    listProjections    `cmd:"" help:"List the projections and their progress."`
	State   projectionState    `cmd:"" help:"Print the state and result of a projection."`
	Create  createProjection   `cmd:"" help:"Create a projection from a JavaScript query and start it."`
	Update  updateProjection   `cmd:"" help:"Replace the query of a projection, keeping its state and checkpoint."`
	Enable  enableProjection   `cmd:"" help:"Start a projection."`
	Disable disableProjection  `cmd:"" help:"Stop a projection, keeping its checkpoint."`
	Abort   abortProjection    `cmd:"" help:"Stop a projection without writing a checkpoint."`
	Reset   resetProjection    `cmd:"" help:"Reset a projection, so that it starts again from the first event."`
	Delete  deleteProjection   `cmd:"" help:"Delete a disabled projection."`
	Restart restartProjections `cmd:"" help:"Restart the server's projection subsystem."`
}

// withProjections calls f with an HTTP client for the leader, and returns a clearer error if projections are disabled.
func (r *remote) withProjections(ctx context.Context, std stdio, f func(*admin.Admin) error) error {
	return r.withLeader(ctx, std, func(a *admin.Admin) error {
		err := f(a)
		if !errors.Is(err, admin.ErrNotFound) {
			return err
		}

		// A server with projections disabled answers every request with "not found". To distinguish that from a missing
		// projection, check whether listing fails too.
		if _, listErr := a.Projections(ctx); errors.Is(listErr, admin.ErrNotFound) {
			return fmt.Errorf("projections are not enabled on the server: %w", err)
		}
		return err
	})
}

type listProjections struct {
	httpConnection `embed:""`
	output         `embed:""`
}

// Run prints the projections.
func (l *listProjections) Run(ctx context.Context, std stdio) error {
	type row struct {
		Name     string  `json:"name"`
		Status   string  `json:"status"`
		Mode     string  `json:"mode"`
		Percent  float64 `json:"percent"`
		Position string  `json:"position"`
		Reason   string  `json:"reason,omitempty"`
	}
	return l.withProjections(ctx, std, func(a *admin.Admin) error {
		projections, err := a.Projections(ctx)
		var rows []row
		for _, p := range projections {
			rows = append(rows, row{p.Name, p.Status, p.Mode, p.Progress, p.Position, p.StateReason})
		}
		return errors.Join(err, printRows(l.output, std, rows...))
	})
}

// oneProjection holds the arguments that identify a projection.
type oneProjection struct {
	httpConnection `embed:""`

	Name string `arg:"" help:"Name of the projection, such as '$$by_category'."`
}

type projectionState struct {
	oneProjection `embed:""`
	output        `embed:""`

	Partition string `placeholder:"NAME" help:"Print the state and result of this partition."`
}

// Run prints the state and the result. System projections have neither.
func (p *projectionState) Run(ctx context.Context, std stdio) error {
	return p.withProjections(ctx, std, func(a *admin.Admin) error {
		state, err := a.ProjectionState(ctx, p.Name, p.Partition)
		if err != nil {
			return err
		}
		result, err := a.ProjectionResult(ctx, p.Name, p.Partition)
		if err != nil {
			return err
		}

		return printRecord(p.output, std, struct {
			Name   string          `json:"name"`
			State  json.RawMessage `json:"state,omitempty"`
			Result json.RawMessage `json:"result,omitempty"`
		}{p.Name, state, result})
	})
}

type enableProjection struct {
	oneProjection `embed:""`
}

// Run starts the projection.
func (e *enableProjection) Run(ctx context.Context, std stdio) error {
	return e.withProjections(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.EnableProjection(ctx, e.Name), "Enabled the projection %q", e.Name)
	})
}

type disableProjection struct {
	oneProjection `embed:""`
}

// Run stops the projection.
func (d *disableProjection) Run(ctx context.Context, std stdio) error {
	return d.withProjections(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.DisableProjection(ctx, d.Name), "Disabled the projection %q", d.Name)
	})
}

type abortProjection struct {
	oneProjection `embed:""`
}

// Run stops the projection without writing a checkpoint.
func (p *abortProjection) Run(ctx context.Context, std stdio) error {
	return p.withProjections(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.AbortProjection(ctx, p.Name), "Aborted the projection %q", p.Name)
	})
}

type resetProjection struct {
	oneProjection `embed:""`
	confirmation  `embed:""`
}

// Run resets the projection.
func (r *resetProjection) Run(ctx context.Context, std stdio) error {
	return r.withProjections(ctx, std, func(a *admin.Admin) error {
		p, err := a.Projection(ctx, r.Name)
		if err != nil {
			return err
		}
		err = r.confirm(ctx, std, "discard the state of the projection %q (%s), and rewrite the streams that it emits", r.Name, p.Status)
		if err != nil {
			return err
		}

		return std.doneUnless(a.ResetProjection(ctx, r.Name), "Reset the projection %q", r.Name)
	})
}

type deleteProjection struct {
	oneProjection `embed:""`
	confirmation  `embed:""`

	EmittedStreams   bool `help:"Also delete the streams that it has emitted, if it tracks them."`
	StateStream      bool `help:"Also delete its state stream. Servers up to 26.1 ignore this flag."`
	CheckpointStream bool `help:"Also delete its checkpoint stream."`
}

// Run deletes the projection.
func (d *deleteProjection) Run(ctx context.Context, std stdio) error {
	what := []string{""}
	if d.EmittedStreams {
		what = append(what, "the streams that it has emitted")
	}
	if d.StateStream {
		what = append(what, "its state")
	}
	if d.CheckpointStream {
		what = append(what, "its checkpoints")
	}

	return d.withProjections(ctx, std, func(a *admin.Admin) error {
		p, err := a.Projection(ctx, d.Name)
		if err != nil {
			return err
		}
		err = d.confirm(ctx, std, "delete the projection %q (%s)%s", d.Name, p.Status, strings.Join(what, " and "))
		if err != nil {
			return err
		}

		err = a.DeleteProjection(ctx, d.Name, admin.DeleteProjectionOptions{
			EmittedStreams:   d.EmittedStreams,
			StateStream:      d.StateStream,
			CheckpointStream: d.CheckpointStream,
		})
		return std.doneUnless(err, "Deleted the projection %q", d.Name)
	})
}

type restartProjections struct {
	httpConnection `embed:""`
}

// Run restarts the projections.
func (r *restartProjections) Run(ctx context.Context, std stdio) error {
	return r.withProjections(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.RestartProjections(ctx), "The server is restarting its projections")
	})
}
