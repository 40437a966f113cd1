package grpcapi

import (
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/projections"
)

// These errors explain which projection features the embedded server lacks.
var (
	errNoProjections = rpc.NewStatus(rpc.Unimplemented,
		"This server runs no projections. Start it with Config.Projections or with --projections system.")
	errNoScripts = rpc.NewStatus(rpc.Unimplemented,
		"The embedded server has only the system projections. Use a real server for projections in JavaScript.")
	errFixedProjection = rpc.NewStatus(rpc.Unimplemented,
		"The embedded server cannot change or delete a system projection. It can disable, enable and reset it.")
)

func (s *Server) projectionMethods() []method {
	newMethod := func(name string, right func(*access.User) bool, serve func(*call) error) method {
		if s.Projections == nil {
			serve = func(*call) error { return errNoProjections }
		}
		return method{service: "event_store.client.projections.Projections", name: name, serve: onlyFor(right, serve), unsupported: s.Projections == nil}
	}
	unlisted := func(m method) method {
		m.unsupported = true
		return m
	}

	fixed := unary(func(c *call, m *rpcpb.NamedRequest) (*rpcpb.Empty, error) {
		if err := c.checkProjection(m); err != nil {
			return nil, err
		}
		return nil, errFixedProjection
	})
	setEnabled := func(on bool) func(*call) error {
		return unary(func(c *call, m *rpcpb.NamedRequest) (*rpcpb.Empty, error) {
			return &rpcpb.Empty{}, c.switchProjection(m, on)
		})
	}

	return []method{
		unlisted(newMethod("Create", anyLogin, func(*call) error { return errNoScripts })),
		unlisted(newMethod("Update", anyLogin, fixed)),
		unlisted(newMethod("Delete", (*access.User).IsOperator, fixed)),
		newMethod("Reset", anyLogin, unary((*call).resetProjection)),
		newMethod("Statistics", anyLogin, (*call).projectionStats),
		newMethod("Disable", anyLogin, setEnabled(false)),
		newMethod("Enable", anyLogin, setEnabled(true)),
		newMethod("State", anyLogin, unary((*call).projectionValue)),
		newMethod("Result", anyLogin, unary((*call).projectionValue)),
		newMethod("RestartSubsystem", (*access.User).IsOperator, unary(func(*call, *rpcpb.Empty) (*rpcpb.Empty, error) {
			s.Projections.Restart()
			return &rpcpb.Empty{}, nil
		})),
	}
}

// findProjection looks up a projection by name and returns it as a one-element slice. An unknown name is an error.
func (c *call) findProjection(name string) ([]projections.State, error) {
	found := slices.DeleteFunc(c.Projections.States(), func(p projections.State) bool { return p.Name != name })
	if len(found) > 0 {
		return found, nil
	}

	code := rpc.Unknown
	if c.kurrent() {
		code = rpc.NotFound
	}
	return nil, rpc.NewStatus(code, fmt.Sprintf("Projection '%s' not found", name))
}

// checkProjection returns an error unless the request names an existing projection.
func (c *call) checkProjection(m *rpcpb.NamedRequest) error {
	if m.GetOptions() == nil {
		return errOptionsMissing
	}
	_, err := c.findProjection(m.GetOptions().GetName())
	return err
}

func (c *call) switchProjection(m *rpcpb.NamedRequest, on bool) error {
	if err := c.checkProjection(m); err != nil {
		return err
	}
	if !c.user.IsAdmin() {
		return errDenied
	}

	c.Projections.Switch(m.GetOptions().GetName(), on)
	return nil
}

func (c *call) resetProjection(m *rpcpb.NamedRequest) (*rpcpb.Empty, error) {
	if err := c.checkProjection(m); err != nil {
		return nil, err
	}
	if !c.user.IsAdmin() {
		return nil, errDenied
	}

	if err := c.Projections.Reset(m.GetOptions().GetName()); err != nil {
		return nil, rpc.NewStatus(rpc.Unavailable, err.Error())
	}
	return &rpcpb.Empty{}, nil
}

// projectionValue handles the State and Result methods. It replies with an empty object, because system projections
// write their results to streams instead.
func (c *call) projectionValue(m *rpcpb.NamedRequest) (*rpcpb.ProjectionValue, error) {
	empty := &rpcpb.Value{Kind: &rpcpb.Value_Object_{Object: &rpcpb.Value_Object{}}}
	return &rpcpb.ProjectionValue{Value: empty}, c.checkProjection(m)
}

func (c *call) projectionStats() error {
	var request rpcpb.ProjectionStatsRequest
	if err := c.receiveOne(&request); err != nil {
		return err
	}

	var found []projections.State
	switch which := request.GetOptions().GetWhich().(type) {
	case nil:
		return errOptionsMissing
	case *rpcpb.ProjectionStatsRequest_Options_Name:
		var err error
		if found, err = c.findProjection(which.Name); err != nil {
			return err
		}
	case *rpcpb.ProjectionStatsRequest_Options_All, *rpcpb.ProjectionStatsRequest_Options_Continuous:
		found = c.Projections.States()
	}

	for i := range found {
		p := &found[i]
		err := c.queue(&rpcpb.ProjectionStats{Details: &rpcpb.ProjectionStats_Details{
			Version: p.Version, Epoch: p.Epoch, EffectiveName: p.Name, Partitions: 1, Status: p.Status(), Name: p.Name, Mode: "Continuous",
			Position: p.Position.String(), Progress: float32(p.Progress), Checkpoint: p.Checkpoint.String(), Events: p.Events,
		}})
		if err != nil {
			return err
		}
	}
	return nil
}
