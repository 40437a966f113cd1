package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// eventLine is the JSON of an event. It keeps every byte: what is not JSON is in the fields for base64, and JSON that
// looks different on one line is also in the fields for text. So is the JSON null, because a field with null alone is absent.
type eventLine struct {
	Stream         string          `json:"stream"`
	Number         int64           `json:"number"`
	Position       string          `json:"position,omitempty"` // in a read of all streams
	Link           *linkLine       `json:"link,omitempty"`     // the link that led to the event
	ID             string          `json:"id"`
	Type           string          `json:"type"`
	Created        time.Time       `json:"created"`
	Data           json.RawMessage `json:"data,omitempty"`
	DataBase64     []byte          `json:"dataBase64,omitempty"`
	Metadata       json.RawMessage `json:"metadata,omitempty"`
	MetadataBase64 []byte          `json:"metadataBase64,omitempty"`
	DataText       string          `json:"dataText,omitempty"`
	MetadataText   string          `json:"metadataText,omitempty"`
	TypeBase64     []byte          `json:"typeBase64,omitempty"` // for a type that is not UTF-8
	JSON           bool            `json:"json,omitempty"`       // the event says that its data is JSON, but it is not
}

type linkLine struct {
	Stream string `json:"stream"`
	Number int64  `json:"number"`
}

// newEventLine returns the line of an event. Encode it with newEncoder.
func newEventLine(e *eventstore.Event) eventLine {
	line := eventLine{Stream: e.Stream, Number: e.Number, ID: e.ID.String(), Type: e.Type, Created: e.Created.UTC()}
	line.Data, line.DataText, line.DataBase64 = splitBytes(e.Data, e.JSON)
	line.Metadata, line.MetadataText, line.MetadataBase64 = splitBytes(e.Metadata, true)
	line.JSON = e.JSON && line.Data == nil
	if !utf8.ValidString(e.Type) {
		line.TypeBase64 = []byte(e.Type)
	}
	return line
}

// eventData returns the event of a line. A line without an id gets a new one.
func (l *eventLine) eventData() (e eventstore.EventData, err error) {
	e = eventstore.EventData{ID: uuid.New(), Type: l.Type, JSON: l.JSON || isGiven(l.Data) || l.DataText != ""}
	if len(l.TypeBase64) > 0 {
		e.Type = string(l.TypeBase64)
	}
	if e.Type == "" {
		return e, errors.New(`the event has no "type"`)
	}
	if l.ID != "" {
		if e.ID, err = uuid.Parse(l.ID); err != nil {
			return e, fmt.Errorf(`"id" must be a UUID, got %.50q`, l.ID)
		}
	}
	if e.Data, err = joinBytes("data", l.Data, l.DataText, l.DataBase64); err != nil {
		return e, err
	}
	e.Metadata, err = joinBytes("metadata", l.Metadata, l.MetadataText, l.MetadataBase64)
	return e, err
}

// splitBytes returns the three fields of a line for data or metadata.
func splitBytes(b []byte, mayBeJSON bool) (value json.RawMessage, text string, binary []byte) {
	const maxDepth = 10000 // of package json. The line adds one level
	if !mayBeJSON || !utf8.Valid(b) {
		return nil, "", b
	}
	value = onOneLine(b)
	switch {
	case value == nil, len(b) >= 2*maxDepth && !json.Valid(slices.Concat([]byte("["), b, []byte("]"))):
		return nil, "", b
	case !bytes.Equal(value, b), !isGiven(value):
		text = string(b)
	}
	return value, text, nil
}

// isGiven reports whether a field has a value. Tools such as jq write null for a missing field.
func isGiven(value json.RawMessage) bool { return value != nil && string(value) != "null" }

// joinBytes is the reverse of splitBytes. If somebody has edited the value, the text is out of date and is ignored.
func joinBytes(name string, value json.RawMessage, text string, binary []byte) ([]byte, error) {
	if !isGiven(value) {
		value = nil
		if strings.Trim(text, " \t\r\n") == "null" {
			value = json.RawMessage("null")
		}
	}
	switch {
	case value != nil && len(binary) > 0:
		return nil, fmt.Errorf(`the event has both "%[1]s" and "%[1]sBase64"`, name)
	case value == nil && text != "":
		return nil, fmt.Errorf(`the event has "%[1]sText" without "%[1]s"`, name)
	case value == nil:
		return binary, nil
	case text != "" && (bytes.Equal(onOneLine([]byte(text)), onOneLine(value)) || isReformatted([]byte(text), value)):
		return []byte(text), nil
	}
	return value, nil
}

// onOneLine returns JSON as it is printed, or nil if b is not JSON.
func onOneLine(b []byte) []byte {
	var line bytes.Buffer
	if json.Compact(&line, b) != nil {
		return nil
	}
	return escapeControls(line.Bytes())
}

// decodeStrictly decodes valid JSON. An unknown field is an error, because its value would be lost.
func decodeStrictly(b []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(into)
}
