package typed

import (
	"encoding/json"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Names of values in the metadata that the server and other programs know. They have nothing to do with the type Key.
// The projection $by_correlation_id collects the events with the same KeyCorrelation.
const (
	KeyCorrelation = "$correlationId"
	KeyCausation   = "$causationId"
)

// NewEvents are events for an append.
type NewEvents []eventstore.EventData

// With returns the events with a value in their metadata, which are a JSON object. It replaces an earlier value with
// the same key. Metadata are not encrypted, so a value with personal fields is refused.
func (events NewEvents) With(key string, value any) NewEvents {
	raw, err := encodeMetadata(value)
	if err != nil {
		err = fmt.Errorf("encode %q of the metadata as JSON: %w", key, err)
	}
	changed := make(NewEvents, len(events))
	for i, e := range events {
		changed[i] = withMetadata(e, key, raw, err)
	}
	return changed
}

func encodeMetadata(value any) ([]byte, error) {
	if field := exposedField(value, nil, true); field != "" {
		return nil, fmt.Errorf("the field %s has personal data, and metadata are not encrypted: put it into the event", field)
	}
	return json.Marshal(value)
}

func withMetadata(e eventstore.EventData, key string, value json.RawMessage, err error) eventstore.EventData {
	if err != nil {
		return e.WithError(invalid(err))
	}
	metadata, err := metadataOf(e.Metadata)
	if err != nil {
		return e.WithError(invalid(err))
	}
	metadata[key] = value
	return e.WithMetadata(metadata)
}

// CausedBy returns the events with the id of the event that has caused them as $causationId. Their $correlationId is
// that of the cause. If the cause has no $correlationId, its id begins a new chain of events.
func (events NewEvents) CausedBy(cause eventstore.ResolvedEvent) NewEvents {
	id, correlation := idsOfCause(cause)
	return events.With(KeyCausation, id).With(KeyCorrelation, correlation)
}

// idsOfCause returns $causationId and $correlationId for the events that an event has caused.
func idsOfCause(cause eventstore.ResolvedEvent) (id, correlation string) {
	e := cause.Event
	if e == nil {
		e = cause.Link
	}
	id = e.ID.String()
	correlation = id
	if _, err := Metadata(cause, KeyCorrelation, &correlation); err != nil {
		correlation = id // the cause was not written by a program that uses this key
	}
	return id, correlation
}

// Metadata decodes a value of the metadata of an event. It returns false if the event has no such key.
func Metadata(e eventstore.ResolvedEvent, key string, into any) (found bool, err error) {
	if e.Event == nil {
		return false, nil
	}
	metadata, err := metadataOf(e.Event.Metadata)
	if err != nil {
		return false, &DecodeError{Event: e.Event, Err: err}
	}
	value, found := metadata[key]
	if !found {
		return false, nil
	}
	if err := json.Unmarshal(value, into); err != nil {
		return true, &DecodeError{Event: e.Event, Err: fmt.Errorf("%q of the metadata: %w", key, err)}
	}
	return true, nil
}

func metadataOf(data []byte) (map[string]json.RawMessage, error) {
	metadata := make(map[string]json.RawMessage)
	if len(data) == 0 {
		return metadata, nil
	}
	if err := json.Unmarshal(data, &metadata); err != nil {
		return nil, fmt.Errorf("the metadata are not a JSON object: %w", err)
	}
	if metadata == nil { // null
		metadata = make(map[string]json.RawMessage)
	}
	return metadata, nil
}
