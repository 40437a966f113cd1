package subscription

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestFilterPlan(t *testing.T) {
	const all = eventstore.AllStreams
	prefix := eventstore.StreamPrefix("order-")
	other := eventstore.ResolvedEvent{Event: &eventstore.Event{Stream: "click-1"}}

	tests := []struct {
		name          string
		cfg           Config
		serverFilters bool

		canUseServer, isClientOnly, deliversOther bool
	}{
		{name: "no filter", cfg: Config{Stream: all}, deliversOther: true},
		{name: "a stream", cfg: Config{Stream: "s", Where: prefix}, isClientOnly: true},
		{name: "an old server", cfg: Config{Stream: all, Where: prefix}, canUseServer: true, isClientOnly: true},
		{
			name: "the server is trusted", cfg: Config{Stream: all, Where: prefix}, serverFilters: true,
			canUseServer: true, deliversOther: true,
		},
		{
			name: "both check a category", cfg: Config{Stream: all, Where: eventstore.Category("order")}, serverFilters: true,
			canUseServer: true,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			plan, err := newFilterPlan(&tt.cfg, false)
			require.NoError(t, err)
			require.Equal(t, tt.canUseServer, plan.canUseServer())

			if plan.canUseServer() {
				plan.setServerFilters(tt.serverFilters)
			}
			require.Equal(t, tt.isClientOnly, plan.isClientOnly())
			require.Equal(t, tt.deliversOther, plan.matches(&other))
		})
	}
}

func TestFilterPlanUnresolvesSystemLinks(t *testing.T) {
	target := &eventstore.Event{Stream: "order-1"}
	link := &eventstore.Event{Stream: "$ce-order", Metadata: []byte(`{"$v":"1:-1:1:4"}`)}

	for keepLinks, want := range map[bool]*eventstore.Event{false: link, true: target} {
		plan, err := newFilterPlan(&Config{Stream: eventstore.AllStreams}, keepLinks)
		require.NoError(t, err)

		e := eventstore.ResolvedEvent{Event: target, Link: link, All: true}
		plan.unresolveSystemLink(&e)
		require.Same(t, want, e.Event)
	}
}
