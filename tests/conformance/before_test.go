package conformance_test

import (
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// earlier is an event that was in the database before the recording started. Each of the
// streams had its own copy.
type earlier struct {
	streams []string
	event   messages.NewEvent
}

func (r *recording) storeBefore(columns []string) error {
	if r.mode == modeTimed {
		return fmt.Errorf("%s cannot have entries of the kind before", r.path)
	}
	s := earlier{streams: strings.Fields(columns[0]), event: messages.NewEvent{Type: columns[1]}}
	if columns[1] != "$>" {
		s.event.ContentType = 1
	}
	if columns[2] != "-" {
		s.event.Data = []byte(columns[2])
	}
	if columns[3] != "-" {
		s.event.Metadata = []byte(columns[3])
	}
	r.before = append(r.before, s)
	return nil
}

// storedBefore writes the events that were in the database before the recording.
func (r *recording) storedBefore(admin *peer) (problems []string) {
	admin.t.Helper()
	for _, s := range r.before {
		for _, stream := range s.streams {
			s.event.ID = uuid.New()
			var m pb.WriteEventsCompleted
			admin.call(&messages.Append{Stream: stream, Expected: -2, Events: []messages.NewEvent{s.event}}, admin.admin()...).
				into(admin.t, messages.WriteEventsCompleted, &m)
			if m.GetResult() != messages.Success {
				problems = append(problems, fmt.Sprintf("write the earlier events of %s: %s", stream, m.GetMessage()))
			}
		}
	}
	return problems
}
