package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
)

// connection has the flag that all client commands share.
type connection struct {
	Connect string `default:"tcp://admin:changeit@127.0.0.1:1113" placeholder:"TARGET" help:"Server to connect to (default: ${default})."`
}

func (c *connection) check() error {
	if _, err := eventstore.ParseTarget(c.Connect); err != nil {
		return fmt.Errorf("--connect: %w", err)
	}
	return nil
}

// withClient calls f with a client that is connected. The client has no log, because scripts read what the commands print.
func (c *connection) withClient(ctx context.Context, f func(*eventstore.Client) error) error {
	client, err := eventstore.Connect(ctx, c.Connect, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	return errors.Join(f(client), client.Close())
}

// printer prints events as lines of JSON. The caller must flush its buffer.
type printer struct {
	to      *bufio.Writer
	encoder *json.Encoder
}

func newPrinter(w io.Writer) *printer {
	p := &printer{to: bufio.NewWriter(w)}
	p.encoder = json.NewEncoder(escapingWriter{p.to})
	p.encoder.SetEscapeHTML(false)
	return p
}

// escapingWriter escapes the control characters in JSON that the json package leaves as they are: U+007F to U+009F. A
// terminal may take them for commands.
type escapingWriter struct{ to io.Writer }

// Write implements io.Writer. An Encoder calls it once for each value.
func (w escapingWriter) Write(value []byte) (int, error) {
	isControl := func(r rune) bool { return r >= 0x7F && r <= 0x9F }
	escaped := value
	if bytes.ContainsFunc(value, isControl) {
		escaped = nil
		for _, r := range string(value) {
			if isControl(r) {
				escaped = fmt.Appendf(escaped, `\u%04x`, r)
			} else {
				escaped = utf8.AppendRune(escaped, r)
			}
		}
	}
	if _, err := w.to.Write(escaped); err != nil {
		return 0, err
	}
	return len(value), nil
}

// eventLine is the JSON of a printed event. Data and metadata that are not JSON are in the fields for base64.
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
}

type linkLine struct {
	Stream string `json:"stream"`
	Number int64  `json:"number"`
}

// printedEvent returns the event to print, or a link whose event does not exist.
func printedEvent(e *eventstore.ResolvedEvent) *eventstore.Event {
	if e.Event == nil {
		return e.Link
	}
	return e.Event
}

func (p *printer) print(e *eventstore.ResolvedEvent) error {
	event := printedEvent(e)
	line := eventLine{
		Stream: event.Stream, Number: event.Number, ID: event.ID.String(), Type: event.Type, Created: event.Created.UTC(),
	}
	if e.All {
		line.Position = e.Position.String()
	}
	if e.Link != nil && e.Event != nil {
		line.Link = &linkLine{e.Link.Stream, e.Link.Number}
	}
	line.Data, line.DataBase64 = jsonOrBytes(event.Data, event.JSON)
	line.Metadata, line.MetadataBase64 = jsonOrBytes(event.Metadata, true)
	return p.encoder.Encode(line)
}

func jsonOrBytes(b []byte, mayBeJSON bool) (json.RawMessage, []byte) {
	if mayBeJSON && json.Valid(b) && utf8.Valid(b) {
		return b, nil
	}
	return nil, b
}
