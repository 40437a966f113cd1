//go:build unix

package moving_test

import (
	"errors"
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// obstacles are the reasons for which a move fails or exposes data.
var obstacles = []change{
	{"a target without projections", withProjections, func(r *run) {
		r.target.Projections = false
		r.target.restart()
	}},
	{"a group on $all, and a target over TCP", withGroupsOnAll, func(r *run) { r.to = r.target.relay(overTCP, 0) }},
	{"an event that is too large, next to one with large metadata", nil, func(r *run) {
		p := *r.plan
		p.toDialect, p.to = "23.10", overGRPC // it limits the data of an event to 1 MiB
		r.plan, r.target.Dialect = &p, p.toDialect
		r.target.restart()
		r.to = r.target.relay(p.to, 0)
		r.append(r.source, "large-1", eventstore.EventData{Type: "scanned", Data: make([]byte, 1_100_000)})
		r.append(r.source, "large-1", eventstore.EventData{Type: "scanned", Metadata: make([]byte, 1_200_000)})
	}},
	{"a user who is not an administrator", nil, func(r *run) { r.login = "ada:secret" }},
	{"a target with open default access lists", func(p *plan) bool { return p.defaults != "" && !p.opensLinks() }, func(r *run) {
		setDefaults(r.t, r.target, "{}")
	}},
	{"a target with other events", nil, func(r *run) { r.append(r.target, "order-0", eventstore.EventData{Type: "other"}) }},
	{"a target with a hard-deleted stream", nil, func(r *run) { r.must(r.target.tcp.HardDelete(r.t.Context(), "order-0", eventstore.Any)) }},
}

func (r *run) must(_ eventstore.WriteResult, err error) {
	r.t.Helper()
	require.NoError(r.t, err)
}

func (r *run) append(n *node, stream string, e eventstore.EventData) {
	r.t.Helper()
	r.must(n.tcp.AppendOne(r.t.Context(), stream, eventstore.Any, e))
}

// checkObstacle checks that the dry run finds the obstacle of the plan.
func (r *run) checkObstacle() error {
	named(obstacles, r.plan.obstacle).do(r)
	if err := r.export(); err != nil {
		return err
	}
	switch err := r.dryRun(); {
	case err == nil:
		return fmt.Errorf("the dry run has passed %s", r.plan.obstacle)
	case !errors.Is(err, errExit):
		return err
	}
	return nil
}
