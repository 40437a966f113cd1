package streamcopy

import (
	"context"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// ProjectionState says whether a server runs a system projection.
type ProjectionState int

// The states of a projection.
const (
	PerhapsRunning ProjectionState = iota // an empty server without projection definitions tells only over HTTP
	Running
	Stopped
)

// RunsProjection reports whether the server runs the system projection that the given stream defines. It caches the
// answer. Inspect must have been called before.
func (t *ServerSink) RunsProjection(ctx context.Context, p *Plan, definition string) ProjectionState {
	if state, known := t.Projections[definition]; known {
		return state
	}

	state := PerhapsRunning
	if t.AskProjection != nil {
		state = t.AskProjection(ctx, strings.TrimPrefix(definition, scope.ProjectionPrefix))
	}
	switch {
	case state != PerhapsRunning:
	case p.target.projection(definition).Enabled:
		state = Running
	case p.target[definition].Data != "":
		state = Stopped
	// As a last resort, look for output of the built-in projections, which shows that they are running. Some servers,
	// such as our embedded one, give no other sign of it.
	case t.HasLinks(ctx):
		state = Running
	}

	t.Projections[definition] = state
	return state
}

// HasLinks reports whether the system projections of the server have written anything.
func (s Server) HasLinks(ctx context.Context) bool {
	link, _ := s.Last(ctx, "$streams") // an error counts as no links
	return link.Event != nil
}
