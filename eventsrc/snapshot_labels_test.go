package eventsrc

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

func TestTheStoredFormsOfALabel(t *testing.T) {
	l := labels{value: "0.aa", altValue: "0.ab", withNames: "0.aa.bb", altWithNames: "0.ab.bb", withFields: "0.aa.bb.cc", build: "+dd"}
	require.Equal(t, "0.aa.bb.cc+dd", l.of(engine.Snapshot))
	require.Equal(t, "0.aa.bb.cc+dd+halfway", l.of(engine.Halfway))
	require.Equal(t, "0.aa", l.of(engine.Epoch))

	for label, want := range map[string]engine.Candidate{
		"0.aa.bb.cc+dd":         {Source: engine.Snapshot, Code: engine.SameCode},
		"0.aa.bb.cc+dd+halfway": {Source: engine.Halfway, Code: engine.SameCode},
		"0.aa.bb.cc+ee":         {Source: engine.Snapshot, Code: engine.OtherBuild},
		"0.aa.bb.cc":            {Source: engine.Snapshot, Code: engine.OtherBuild},
		"0.aa.bb":               {Source: engine.Snapshot, Code: engine.OtherBuild},
		"0.aa.bb.ff+dd":         {Source: engine.Snapshot, Code: engine.OtherEventTypes},
		"0.ab.bb.cc":            {Source: engine.Snapshot, Code: engine.OtherEventTypes},
		"0.aa.ff.cc+dd":         {Source: engine.Snapshot, Code: engine.OtherVersion},
		"1.aa.bb.cc":            {Source: engine.Snapshot, Code: engine.OtherVersion},
	} {
		require.Equal(t, want, l.describeSnapshot(label, func() bool { return true }), label)
	}
}
