package transfer

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// projecting says whether a server runs a system projection.
type projecting int

const (
	perhaps projecting = iota // without its HTTP API, an empty server that has no definitions of projections does not tell
	runs
	stopped
)

// metadataLinks is the stream of a projection whose links name the streams that metadata belong to, not the events themselves.
const metadataLinks = scope.TypePrefix + streammeta.EventType

// projectionOf returns the stream with the definition of the projection that writes $ce-CATEGORY or $et-TYPE.
func projectionOf(stream string) string {
	if strings.HasPrefix(stream, scope.TypePrefix) {
		return byEventType
	}
	return byCategory
}

// runsProjection reports whether the server runs byCategory or byEventType. It needs p.target, and asks only once.
func (t *serverSink) runsProjection(ctx context.Context, p *plan, definition string) projecting {
	if state, known := t.projections[definition]; known {
		return state
	}
	state := askProjection(ctx, p.ToHTTP, strings.TrimPrefix(definition, scope.ProjectionPrefix))
	switch {
	case state != perhaps:
	case p.target.projection(definition).Enabled:
		state = runs
	case p.target[definition].Data != "":
		state = stopped
	case t.hasLinks(ctx): // the embedded server stores no definitions
		state = runs
	}
	if t.projections == nil {
		t.projections = make(map[string]projecting)
	}
	t.projections[definition] = state
	return state
}

// hasLinks reports whether the system projections of the server have written anything.
func (s Server) hasLinks(ctx context.Context) bool {
	link, _ := s.last(ctx, "$streams") // an error leaves the question open
	return link.Event != nil
}

// askProjection asks the HTTP API of a server. a may be nil.
func askProjection(ctx context.Context, a *admin.Admin, name string) projecting {
	if a == nil {
		return perhaps
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all, err := a.Projections(ctx)
	if errors.Is(err, admin.ErrNotFound) {
		return stopped
	}
	for i := range all {
		if all[i].Name == name && all[i].Running() {
			return runs
		} else if all[i].Name == name {
			return stopped
		}
	}
	return perhaps
}
