package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// Projection holds the status and progress of a projection.
type Projection struct {
	Name           string  `json:"name"`
	Status         string  `json:"status"` // "Running", "Stopped", "Faulted (...)", or several separated by "/"
	StateReason    string  `json:"stateReason"`
	Mode           string  `json:"mode"` // "Continuous", ...
	Version        int64   `json:"version"`
	Epoch          int64   `json:"epoch"`
	Position       string  `json:"position"`
	Progress       float64 `json:"progress"` // in percent; negative when the server does not know it
	LastCheckpoint string  `json:"lastCheckpoint"`
	Events         int64   `json:"eventsProcessedAfterRestart"`
	Buffered       int     `json:"bufferedEvents"`
	Writes         int     `json:"writesInProgress"`
	Reads          int     `json:"readsInProgress"`

	ProcessingMillis int64  `json:"coreProcessingTime"` // time spent processing events
	CachedPartitions int    `json:"partitionsCached"`
	CheckpointStatus string `json:"checkpointStatus"`                   // empty unless a checkpoint is being written
	PendingBefore    int    `json:"writePendingEventsBeforeCheckpoint"` // unwritten emitted events before the checkpoint
	PendingAfter     int    `json:"writePendingEventsAfterCheckpoint"`  // unwritten emitted events after the checkpoint
}

// Running reports whether the projection is running.
func (p *Projection) Running() bool { return strings.Contains(p.Status, "Running") }

// projection decodes the server's JSON for a projection, whose progress is not always a number.
type projection struct {
	Projection
	Progress progress `json:"progress"`
}

func (p *projection) toProjection() Projection {
	p.Projection.Progress = float64(p.Progress)
	return p.Projection
}

// progress decodes a percentage. When the value is unknown, the server sends a string such as "NaN", which becomes -1.
type progress float64

func (p *progress) UnmarshalJSON(b []byte) error {
	if b[0] == '"' {
		*p = -1
		return nil
	}
	return json.Unmarshal(b, (*float64)(p))
}

// Projections returns all projections. It returns [ErrNotFound] if the server runs with projections disabled.
func (a *Admin) Projections(ctx context.Context) ([]Projection, error) {
	var reply struct{ Projections []projection }
	err := a.do(ctx, request{op: "list projections", method: http.MethodGet, path: "/projections/any", into: &reply})
	if err != nil {
		return nil, err
	}
	found := make([]Projection, len(reply.Projections))
	for i := range reply.Projections {
		found[i] = reply.Projections[i].toProjection()
	}
	return found, nil
}

// Projection returns one projection with its statistics.
func (a *Admin) Projection(ctx context.Context, name string) (Projection, error) {
	op := "get projection " + name
	if err := checkProjectionName(name); err != nil {
		return Projection{}, invalid(op, err)
	}

	if isPlain(name) {
		var reply projection
		err := a.do(ctx, request{op: op, method: http.MethodGet, path: segments("projection", name), into: &reply})
		return reply.toProjection(), err
	}

	all, err := a.Projections(ctx)
	if err != nil {
		return Projection{}, err
	}
	for i := range all {
		if all[i].Name == name {
			return all[i], nil
		}
	}
	return Projection{}, a.failed(op, "", fmt.Errorf("%w in the list of projections", ErrNotFound))
}

// ProjectionState returns the state of a projection as JSON, or that of one partition if partition is not empty. The
// result is empty for a partition that does not exist, and for system projections, which have no state. If the name
// requires gRPC (see [Admin.CreateProjection]), the result in these cases is {} instead.
//
// A projection with foreachStream() or partitionBy() keeps a state for each partition. A partition is named after its
// stream, or by what the partitionBy function returns.
func (a *Admin) ProjectionState(ctx context.Context, name, partition string) (json.RawMessage, error) {
	return a.projectionValue(ctx, name, "State", partition)
}

// ProjectionResult is like [Admin.ProjectionState] for the result of a projection.
func (a *Admin) ProjectionResult(ctx context.Context, name, partition string) (json.RawMessage, error) {
	return a.projectionValue(ctx, name, "Result", partition)
}

func (a *Admin) projectionValue(ctx context.Context, name, method, partition string) (json.RawMessage, error) {
	what := strings.ToLower(method)
	path := segments("projection", name, what)
	if partition != "" {
		path += query("partition", partition)
	}
	var reply []byte
	err := a.doProjection(ctx, &projectionRequest{
		name:       name,
		request:    request{op: what + " of projection " + name, method: http.MethodGet, path: path, into: &reply},
		rpcMethod:  method,
		rpcOptions: wire.AppendString(named(name), 2, partition),
	})
	return reply, err
}
