package admin_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

type brokenTracer struct{}

func (brokenTracer) TraceCallStart(context.Context, eventstore.CallStartInfo) context.Context {
	panic("the tracer is broken")
}

func (brokenTracer) TraceCallEnd(context.Context, eventstore.CallEndInfo) {}

// Groups reads the streams of the groups in other goroutines.
func TestAPanicOfAHookReachesTheCallerOfGroups(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	require.NoError(t, persistent.Create(t.Context(), srv.Client(t), "orders", "billing", persistent.DefaultSettings()))
	a := srv.Admin(t).WithClient(srv.Client(t, eventstore.WithHooks(brokenTracer{})))
	require.PanicsWithValue(t, "the tracer is broken", func() { _, _ = a.Groups(t.Context()) })
}
