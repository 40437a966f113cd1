package eventstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Servers read metadata and settings with a lenient parser, and we must accept the same input. We update metadata by
// reading it and writing it back, so an ACL that we could not parse would be lost.

// readEvent parses a metadata event into m as leniently as servers do. If servers ignore the event, the error says why.
func (m *StreamMetadata) readEvent(e *Event) error {
	if _, obeyed := streammeta.Parse(e.Data); !obeyed {
		return whyIgnored(e.Data)
	}
	if !e.JSON {
		return errors.New("its content type is not JSON")
	}
	if m.UnmarshalJSON(bytes.TrimPrefix(e.Data, []byte("\uFEFF"))) == nil {
		return nil
	}

	// Servers accept the data although it is not strict JSON, so rewrite each value as strict JSON.
	members := streammeta.Members(e.Data)
	for i := range members {
		members[i].Text = strictValue(&members[i])
	}
	return m.UnmarshalJSON(streammeta.Join(members))
}

// whyIgnored returns an error that explains why servers ignore this metadata, naming the invalid key if there is one.
func whyIgnored(data []byte) error {
	for _, member := range streammeta.Members(data) {
		if _, obeyed := streammeta.Parse(streammeta.Join([]streammeta.Member{member})); !obeyed {
			return fmt.Errorf("the key %.100q has the invalid value %.100q", member.Name, member.Text)
		}
	}
	return fmt.Errorf("want a JSON object, got %.100q", data)
}

// strictValue returns the value of a leniently parsed key as strict JSON. A value that JSON cannot express, such as
// undefined, becomes a string.
func strictValue(m *streammeta.Member) string {
	for _, value := range []string{m.Text, m.Value} {
		if json.Valid([]byte(value)) {
			return value
		}
	}
	quoted, _ := json.Marshal(m.Text) // marshaling a string cannot fail
	return string(quoted)
}

// readEvent parses an event of $settings into s as leniently as servers do. If servers ignore it, the error says why.
func (s *SystemSettings) readEvent(e *Event) error {
	lists := map[string]**ACL{"$userStreamAcl": &s.UserStreams, "$systemStreamAcl": &s.SystemStreams}
	for _, member := range streammeta.Members(e.Data) {
		if list := lists[member.Name]; list != nil {
			*list = new(ACL)
			if err := (*list).UnmarshalJSON([]byte(member.Value)); err != nil {
				return fmt.Errorf("%s: %w", member.Name, err)
			}
		}
	}

	if access.ParseSettings(e.Data) == access.BuiltInSettings {
		return fmt.Errorf("want a JSON object with ACLs, got %.100q", e.Data)
	}
	return nil
}
