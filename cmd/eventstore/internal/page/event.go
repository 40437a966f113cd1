package page

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
)

// How many bytes the browser gets. It can download the whole data and metadata.
const (
	maxPreview = 16 << 10 // of data or metadata that is text
	maxDump    = 512      // of other data or metadata
	maxName    = 1 << 10  // of a name, a type, a reason or an error
)

// place names an event. Numbers are strings here and in the other replies, because JavaScript rounds those above 2^53.
type place struct {
	Stream string `json:"stream"`
	Number int64  `json:"number,string"`
}

// shownEvent is an event for the browser.
type shownEvent struct {
	place
	At          string    `json:"at"`               // the event number or position in the stream that was read
	Link        *place    `json:"link,omitempty"`   // the link that led to the event
	Target      *place    `json:"target,omitempty"` // if the event is a link that was not followed, or whose target is gone
	ID          string    `json:"id"`
	Type        string    `json:"type"`
	Created     time.Time `json:"created"`
	Data        preview   `json:"data"`
	Metadata    preview   `json:"metadata"`
	Correlation string    `json:"correlation,omitempty"`
	Reason      string    `json:"reason,omitempty"` // why a group has parked the event
}

// preview is the beginning of data or metadata. JSON is a string in it, so that the browser shows each number as it is.
type preview struct {
	Kind string `json:"kind"` // json, text, or binary for a dump in hexadecimal
	Text string `json:"text"`
	Size int    `json:"size"`
	Cut  bool   `json:"cut,omitempty"`
}

// eventOf returns the event, or the link if its target is gone.
func eventOf(r eventstore.ResolvedEvent) *eventstore.Event {
	if r.Event == nil {
		return r.Link
	}
	return r.Event
}

func placeOf(e *eventstore.Event) place { return place{cut(e.Stream, maxName), e.Number} }

// atOf returns the event number or position in the stream that was read.
func atOf(r eventstore.ResolvedEvent) string {
	if r.All {
		return r.Position.String()
	}
	return strconv.FormatInt(r.Original().Number, 10)
}

func show(r eventstore.ResolvedEvent) shownEvent {
	e, original := eventOf(r), r.Original()
	shown := shownEvent{
		place: placeOf(e), At: atOf(r), ID: e.ID.String(), Type: cut(e.Type, maxName), Created: e.Created,
		Data: newPreview(e.Data), Metadata: newPreview(e.Metadata), Correlation: correlationOf(e),
	}
	if e != original {
		link := placeOf(original)
		shown.Link = &link
	}
	if e.Type == "$>" {
		number, stream, _ := strings.Cut(shown.Data.Text, "@")
		if n, err := strconv.ParseInt(number, 10, 64); err == nil && stream != "" {
			shown.Target = &place{cut(stream, maxName), n}
		}
	}
	if strings.HasPrefix(original.Stream, groupconfig.Prefix) {
		shown.Reason = showReason(textIn(original.Metadata, "reason"))
	}
	return shown
}

// showReason leaves out what servers put before the reason that a consumer gives.
func showReason(reason string) string {
	return cut(servertext.NackReason(reason), maxName)
}

func correlationOf(e *eventstore.Event) string { return textIn(e.Metadata, "$correlationId") }

// textIn returns the text with this key in a JSON object, or "".
func textIn(object []byte, key string) string {
	var fields map[string]json.RawMessage
	var text string
	if !bytes.Contains(object, []byte(key)) || json.Unmarshal(object, &fields) != nil || json.Unmarshal(fields[key], &text) != nil {
		return ""
	}
	return cut(text, maxName)
}

func newPreview(b []byte) preview {
	head := b[:runeStart(b, maxPreview)]
	if !utf8.Valid(head) || bytes.ContainsFunc(head, func(r rune) bool { return r < '\t' }) {
		return preview{Kind: "binary", Text: hex.Dump(b[:min(len(b), maxDump)]), Size: len(b), Cut: len(b) > maxDump}
	}
	p := preview{Kind: "text", Text: string(head), Size: len(b), Cut: len(head) < len(b)}
	if json.Valid(b) {
		p.Kind = "json"
	}
	return p
}

// runeStart returns the length of the longest beginning of text that has at most limit bytes and splits no character.
func runeStart[T string | []byte](text T, limit int) int {
	if len(text) <= limit {
		return len(text)
	}
	n := limit
	for n > limit-utf8.UTFMax && !utf8.RuneStart(text[n]) {
		n--
	}
	return n
}

// cut returns a copy of at most limit bytes of text. A copy does not keep the page of an event in memory.
func cut(text string, limit int) string {
	if n := runeStart(text, limit); n < len(text) {
		return text[:n] + "…"
	}
	return strings.Clone(text)
}
