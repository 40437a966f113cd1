package eventstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Servers read metadata and settings with a lenient parser. The client must agree with them, because an access list that it
// overlooks is lost with the next change.

// readEvent sets m to what servers obey of a metadata event. The error says why they ignore it.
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
	members := streammeta.Members(e.Data)
	for i := range members {
		members[i].Text = strictValue(&members[i])
	}
	return m.UnmarshalJSON(streammeta.Join(members))
}

func whyIgnored(data []byte) error {
	for _, member := range streammeta.Members(data) {
		if _, obeyed := streammeta.Parse(streammeta.Join([]streammeta.Member{member})); !obeyed {
			return fmt.Errorf("the key %.100q has the invalid value %.100q", member.Name, member.Text)
		}
	}
	return fmt.Errorf("want a JSON object, got %.100q", data)
}

// strictValue returns the value of a key as JSON. One that JSON cannot express, such as undefined, becomes a string.
func strictValue(m *streammeta.Member) string {
	for _, value := range []string{m.Text, m.Value} {
		if json.Valid([]byte(value)) {
			return value
		}
	}
	quoted, _ := json.Marshal(m.Text) // a string cannot fail
	return string(quoted)
}

// readEvent sets s to what servers obey of an event of $settings. The error says why they ignore it.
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
