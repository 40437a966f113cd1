package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// MaxQuerySize is the maximum size in bytes of a projection's query, and also of its metadata.
const MaxQuerySize = 1 << 20

// CreateProjectionOptions holds the settings of a new projection. The zero value creates one that only maintains a
// state.
type CreateProjectionOptions struct {
	// Emit allows the query to write events with emit and linkTo. Without it, a query that does so faults.
	Emit bool
	// TrackEmittedStreams records the streams that the query writes, so that DeleteProjection can delete them. It
	// requires Emit and engine 1.
	TrackEmittedStreams bool
	// Engine is the version of the projection engine, 1 (the default) or 2, and cannot be changed later. Engine 2
	// processes partitions in parallel and requires KurrentDB 26.1.
	Engine int
	// Metadata is stored with the definition, for example to record a deployment ID. Its values are encoded as JSON. It
	// requires KurrentDB 26.2.
	Metadata map[string]any
}

// CreateProjection creates and starts a continuous projection from a JavaScript query. It returns [ErrConflict] if the
// name is in use, and [ErrUnsupported] if the server is too old for an option. A name of more than 2,000 bytes is
// rejected with [eventstore.ErrArgument], and so is a query or metadata above [MaxQuerySize].
//
// Servers accept a query that has errors. The projection's Status then becomes "Faulted", and StateReason holds the
// error.
//
// A name that contains / \ ? # or a % followed by two hexadecimal digits requires server version 22.10 or later,
// because all methods then use gRPC. So does a request with Metadata. Followers do not forward gRPC calls, so these
// return [eventstore.ErrNotLeader] if the connection string names a single follower.
func (a *Admin) CreateProjection(ctx context.Context, name, source string, o CreateProjectionOptions) error {
	op := "create projection " + name
	metadata, err := encodeMetadata(6, o.Metadata)
	switch {
	case err != nil:
	case o.Engine < 0 || o.Engine > 2:
		err = fmt.Errorf("the engine must be 1 or 2, got %d", o.Engine)
	case o.TrackEmittedStreams && !o.Emit:
		err = errors.New("tracking emitted streams requires the emit option")
	case o.TrackEmittedStreams && o.Engine == 2:
		err = errors.New("engine 2 cannot track emitted streams")
	default:
		err = checkQuery(source)
	}
	if err != nil {
		return invalid(op, err)
	}

	path := fmt.Sprintf("/projections/continuous%s&type=JS&enabled=true&emit=%t&trackemittedstreams=%t",
		query("name", name), o.Emit, o.TrackEmittedStreams)
	continuous := wire.AppendBool(wire.AppendBool(named(name), 2, o.Emit), 3, o.TrackEmittedStreams)
	options := wire.AppendString(wire.AppendBytes(nil, 3, continuous), 4, source)
	if o.Engine == 2 {
		path += "&engineversion=2"
		options = wire.AppendInt(options, 5, 2)
	}

	return a.doProjection(ctx, &projectionRequest{
		name:        name,
		request:     request{op: op, method: http.MethodPost, path: path, body: []byte(source)},
		rpcMethod:   "Create",
		rpcOptions:  append(options, metadata...),
		hasMetadata: metadata != nil,
		hasEngine2:  o.Engine == 2,
	})
}

// UpdateProjectionOptions holds what [Admin.UpdateProjection] changes besides the query.
type UpdateProjectionOptions struct {
	// Emit changes whether the query may write events, and nil keeps the current setting. It must not be nil for a name
	// that requires gRPC, because the server would disable the setting.
	Emit *bool
	// Metadata is stored with the new definition; see CreateProjectionOptions.
	Metadata map[string]any
}

// UpdateProjection replaces the query of a projection. The projection keeps its state and resumes from its checkpoint,
// so call [Admin.ResetProjection] if the new query should also apply to earlier events.
func (a *Admin) UpdateProjection(ctx context.Context, name, source string, o UpdateProjectionOptions) error {
	op := "update projection " + name
	metadata, err := encodeMetadata(5, o.Metadata)
	if err != nil {
		return invalid(op, err)
	}
	if err := checkQuery(source); err != nil {
		return invalid(op, err)
	}

	r := &projectionRequest{
		name:        name,
		request:     request{op: op, method: http.MethodPut, path: segments("projection", name, "query"), body: []byte(source)},
		rpcMethod:   "Update",
		rpcOptions:  append(wire.AppendString(named(name), 2, source), metadata...),
		hasMetadata: metadata != nil,
	}
	if o.Emit != nil {
		r.path += query("emit", strconv.FormatBool(*o.Emit))
		r.rpcOptions = wire.AppendBool(r.rpcOptions, 3, *o.Emit)
		return a.doProjection(ctx, r)
	}

	// The caller did not say whether the projection may emit events, so that setting must not change. If an update
	// omits the setting, the HTTP API keeps it but the gRPC API disables it. So for gRPC, read the setting and send it
	// back.
	r.beforeRPC = func(leader *Admin) error {
		if !isPlain(name) {
			return invalid(op, errors.New("the emit setting of a projection with this name cannot be read or preserved: "+
				"specify whether it may emit"))
		}
		var present struct {
			Emit bool `json:"emitEnabled"`
		}
		err := leader.do(ctx, request{op: op, method: http.MethodGet, path: r.path + query("config", "yes"), into: &present})
		// Send the current value back. gRPC's own "leave unchanged" option, no_emit_options, wrongly disables emitting.
		r.rpcOptions = wire.AppendBool(r.rpcOptions, 3, present.Emit)
		return err
	}
	return a.doProjection(ctx, r)
}

func checkQuery(source string) error {
	switch {
	case len(source) > MaxQuerySize:
		return fmt.Errorf("the query is %d bytes long, but at most %d are allowed", len(source), MaxQuerySize)
	case strings.TrimSpace(source) == "":
		return errors.New("the query is empty")
	case !utf8.ValidString(source):
		return errors.New("the query is not valid UTF-8")
	}
	return nil
}

// EnableProjection starts a projection.
func (a *Admin) EnableProjection(ctx context.Context, name string) error {
	return a.projectionCommand(ctx, name, "enable", "Enable", named(name))
}

// DisableProjection stops a projection, which keeps its checkpoint and results. It may keep running for a moment after
// the call returns.
func (a *Admin) DisableProjection(ctx context.Context, name string) error {
	return a.projectionCommand(ctx, name, "disable", "Disable", wire.AppendBool(named(name), 2, true))
}

// AbortProjection stops a projection without writing a checkpoint, so that it reprocesses the events since its last
// checkpoint when it is enabled again.
func (a *Admin) AbortProjection(ctx context.Context, name string) error {
	return a.projectionCommand(ctx, name, "abort", "Disable", named(name))
}

// ResetProjection makes a projection discard its state and restart from the first event. The streams that it emits to
// are truncated and rewritten, so their readers receive each event a second time, under a new number.
//
// It returns [ErrUnsupported] for a projection of engine 2, whose state survives both a reset and a delete. Create that
// projection under a new name instead.
func (a *Admin) ResetProjection(ctx context.Context, name string) error {
	op := "reset projection " + name
	if err := checkProjectionName(name); err != nil {
		return invalid(op, err)
	}
	if err := a.rejectEngine2(ctx, op, name); err != nil {
		return err
	}
	return a.projectionCommand(ctx, name, "reset", "Reset", named(name))
}

// rejectEngine2 returns an error if a projection runs on version 2 of the server's projection engine.
func (a *Admin) rejectEngine2(ctx context.Context, op, name string) error {
	if strings.HasPrefix(name, "$") {
		return nil
	}
	info, err := a.Info(ctx)
	if err != nil || !info.IsAtLeast(26, 1, 0) {
		return err
	}

	p, err := a.Projection(ctx, name)
	if errors.Is(err, ErrNotFound) { // let the caller go on; its own request will report the missing projection
		return nil
	}
	// The server does not say which engine a projection uses, but only engine 1 reports a Position.
	if err != nil || p.Position != "" {
		return err
	}

	// Recognize a projection that crashed after it had started. "Faulted" can also mean that its query never compiled,
	// but Epoch is then -1. An Epoch above 0 is of no interest, because only the old projection engine reports one.
	hasFailedWhileRunning := strings.Contains(p.Status, "Faulted") && p.Epoch == 0
	// Reject the projection if the server has loaded it. On version 1 of the projection engine, it would then have a
	// position. It has none, so it must be on version 2.
	if p.Running() || strings.Contains(p.Status, "Stopped") || hasFailedWhileRunning {
		return a.failed(op, "", fmt.Errorf("%w: the projection reports no position, so it uses engine 2, "+
			"which keeps its state after a reset and after a delete; create it under a new name instead", ErrUnsupported))
	}
	return nil
}

func (a *Admin) projectionCommand(ctx context.Context, name, command, rpcMethod string, rpcOptions []byte) error {
	path := segments("projection", name, "command", command)
	return a.doProjection(ctx, &projectionRequest{
		name:       name,
		request:    request{op: command + " projection " + name, method: http.MethodPost, path: path},
		rpcMethod:  rpcMethod,
		rpcOptions: rpcOptions,
	})
}

// DeleteProjectionOptions selects the streams to delete along with a projection. By default all are kept.
type DeleteProjectionOptions struct {
	// EmittedStreams deletes the streams that the query wrote while TrackEmittedStreams was set.
	EmittedStreams bool
	// StateStream asks the server to delete the state and result streams. Versions up to 26.1 record the request but
	// keep the streams.
	StateStream bool
	// CheckpointStream deletes the stream that records the projection's progress.
	CheckpointStream bool
}

// DeleteProjection deletes a stopped or faulted projection. Call [Admin.DisableProjection] first, even after
// [Admin.AbortProjection]. System projections cannot be deleted. The user must be in $admins or $ops.
func (a *Admin) DeleteProjection(ctx context.Context, name string, o DeleteProjectionOptions) error {
	path := fmt.Sprintf("%s?deleteStateStream=%t&deleteCheckpointStream=%t&deleteEmittedStreams=%t",
		segments("projection", name), o.StateStream, o.CheckpointStream, o.EmittedStreams)
	options := wire.AppendBool(wire.AppendBool(named(name), 2, o.EmittedStreams), 3, o.StateStream)
	err := a.doProjection(ctx, &projectionRequest{
		name:       name,
		request:    request{op: "delete projection " + name, method: http.MethodDelete, path: path},
		rpcMethod:  "Delete",
		rpcOptions: wire.AppendBool(options, 4, o.CheckpointStream),
	})
	if failure, ok := errors.AsType[*StatusError](err); ok && servertext.RefusesProjectionDelete(failure.Reason) {
		failure.Reason += " (disable the projection first, even after an abort; system projections cannot be deleted)"
	}
	return err
}

// RestartProjections restarts the server's projection subsystem. It requires server version 20.6 or later and a user in
// $admins or $ops.
func (a *Admin) RestartProjections(ctx context.Context) error {
	return a.do(ctx, request{
		op:         "restart projections",
		method:     http.MethodPost,
		path:       "/projections/restart",
		body:       []byte{}, // an empty body still sets Content-Type, without which the server replies 415
		textErrors: true,
	})
}

func invalid(op string, err error) error {
	return &eventstore.OpError{Op: op, Err: fmt.Errorf("%w: %w", eventstore.ErrArgument, err)}
}
