package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/admin"
)

// projectionCommands is the command projections.
type projectionCommands struct {
	List    listProjections   `cmd:"" help:"Print the projections with their progress."`
	State   projectionState   `cmd:"" help:"Print the state and the result of a projection."`
	Enable  enableProjection  `cmd:"" help:"Start a projection."`
	Disable disableProjection `cmd:"" help:"Stop a projection. It keeps its checkpoint."`
}

type listProjections struct {
	httpConnection `embed:""`
	output         `embed:""`
}

// Run prints the projections.
func (l *listProjections) Run(ctx context.Context, std streams) error {
	type row struct {
		Name     string  `json:"name"`
		Status   string  `json:"status"`
		Mode     string  `json:"mode"`
		Percent  float64 `json:"percent"`
		Position string  `json:"position"`
		Reason   string  `json:"reason,omitempty"`
	}
	return l.withLeader(ctx, std, func(a *admin.Admin) error {
		projections, err := a.Projections(ctx)
		if errors.Is(err, admin.ErrNotFound) {
			return fmt.Errorf("the server runs without projections: %w", err)
		}
		var rows []row
		for _, p := range projections {
			rows = append(rows, row{p.Name, p.Status, p.Mode, p.Progress, p.Position, p.StateReason})
		}
		return errors.Join(err, printRows(l.output, std, rows...))
	})
}

// oneProjection has the arguments of a command for one projection.
type oneProjection struct {
	httpConnection `embed:""`

	Name string `arg:"" help:"Name of the projection, such as '$$by_category'."`
}

type projectionState struct {
	oneProjection `embed:""`
	output        `embed:""`

	Partition string `placeholder:"NAME" help:"Print this partition."`
}

// Run prints the state and the result. System projections have neither.
func (p *projectionState) Run(ctx context.Context, std streams) error {
	return p.withLeader(ctx, std, func(a *admin.Admin) error {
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
func (e *enableProjection) Run(ctx context.Context, std streams) error {
	return e.withLeader(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.EnableProjection(ctx, e.Name), "Enabled the projection %q", e.Name)
	})
}

type disableProjection struct {
	oneProjection `embed:""`
}

// Run stops the projection.
func (d *disableProjection) Run(ctx context.Context, std streams) error {
	return d.withLeader(ctx, std, func(a *admin.Admin) error {
		return std.doneUnless(a.DisableProjection(ctx, d.Name), "Disabled the projection %q", d.Name)
	})
}
