package subscription

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReportedNotices(t *testing.T) {
	type observation = func(*reportedNotices) bool
	noStream := (*reportedNotices).recordNoStream
	deleted := (*reportedNotices).recordSoftDeleted
	event := (*reportedNotices).recordEvent
	pastEnd := func(r *reportedNotices) bool { return r.recordPastEnd(true) }
	notPastEnd := func(r *reportedNotices) bool { return r.recordPastEnd(false) }

	tests := []struct {
		name         string
		observations []observation
		want         []bool
	}{
		{"no stream", []observation{noStream, noStream, event, noStream}, []bool{true, false, false, true}},
		{"recreated", []observation{deleted, deleted, event, event, deleted}, []bool{true, false, true, false, true}},
		{"in turns", []observation{deleted, noStream, deleted, noStream, event}, []bool{true, true, true, true, false}},
		{"past the end", []observation{pastEnd, pastEnd, notPastEnd, pastEnd}, []bool{true, false, false, true}},
		{"an event reaches the checkpoint", []observation{pastEnd, event, pastEnd}, []bool{true, false, true}},
	}
	for _, tt := range tests {
		var r reportedNotices
		var got []bool
		for _, observe := range tt.observations {
			got = append(got, observe(&r))
		}
		require.Equal(t, tt.want, got, tt.name)
	}
}
