package tcpext

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

// expectAny is the expected stream version that turns off the optimistic concurrency check of an append.
const expectAny = -2

// SeveralRequest returns the request AppendStreams. It rejects anything that a server would not store exactly as given.
// If a stream has several parts, only the expected version of the first one is sent.
func SeveralRequest(parts []messages.Append) (messages.Request, error) {
	var m rpcpb.SeveralRequest
	names, ids := make(map[string]string), make(map[uuid.UUID]bool)
	for _, p := range parts {
		folded := strings.ToUpper(strings.ToLower(p.Stream))
		other, known := names[folded]
		if known && other != p.Stream {
			return nil, fmt.Errorf("the server treats %.200q and %.200q as the same stream: append to them in separate calls",
				other, p.Stream)
		}
		names[folded] = p.Stream

		switch {
		case known:
		case p.Expected != expectAny:
			state := &rpcpb.StreamState{Stream: p.Stream, State: p.Expected}
			m.Checks = append(m.Checks, &rpcpb.SeveralRequest_Check{Stream: state})
		case len(p.Events) == 0:
			return nil, fmt.Errorf("stream %.200q has no events, and Any checks nothing: leave it out", p.Stream)
		}

		for i := range p.Events {
			e := &p.Events[i]
			record, err := recordOf(p.Stream, e)
			if ids[e.ID] { // with duplicate IDs, the server would not recognize a retry of this request
				err = fmt.Errorf("duplicate event ID %s: give each event its own", e.ID)
			}
			if err != nil {
				return nil, fmt.Errorf("stream %.200q: events[%d]: %w", p.Stream, i, err)
			}
			ids[e.ID] = true
			m.Records = append(m.Records, record)
		}
	}
	if len(m.Records) == 0 {
		return nil, errors.New("no stream has an event: to check a version without writing, use Append")
	}

	body, err := proto.Marshal(&m)
	return messages.Raw(AppendStreams, body), err
}

// recordOf converts an event for a multi-stream append. It fails if the server could not store the event unchanged.
func recordOf(stream string, e *messages.NewEvent) (*rpcpb.SeveralRecord, error) {
	if strings.ContainsFunc(e.Type, func(c rune) bool {
		return !unicode.IsLetter(c) && !unicode.IsNumber(c) && !strings.ContainsRune("_.$:-", c)
	}) {
		return nil, fmt.Errorf("event type %.100q may contain only letters, digits and _.$:- in a multi-stream append: "+
			"use Append for links and other types", e.Type)
	}

	schema := &rpcpb.SeveralRecord_Schema{Format: rpcpb.SeveralRecord_Bytes, Name: e.Type}
	if e.ContentType == 1 {
		schema.Format = rpcpb.SeveralRecord_Json
	}
	properties, err := propertiesOf(e.Metadata, schema)
	if err != nil {
		return nil, fmt.Errorf("the server would alter the metadata: %w", err)
	}
	id := new(e.ID.String())
	return &rpcpb.SeveralRecord{Id: id, Stream: stream, Schema: schema, Data: e.Data, Properties: properties}, nil
}

// propertiesOf converts an event's JSON metadata to typed key-value pairs. A multi-stream append cannot carry metadata
// as bytes. The server takes such pairs instead, and stores them as JSON.
func propertiesOf(metadata []byte, schema *rpcpb.SeveralRecord_Schema) (properties []*rpcpb.Property, err error) {
	if len(metadata) == 0 {
		return nil, nil
	}
	if !utf8.Valid(metadata) || !json.Valid(metadata) || bytes.TrimSpace(metadata)[0] != '{' {
		return nil, errors.New("it must be a JSON object in UTF-8")
	}

	d := valueDecoder{Decoder: json.NewDecoder(bytes.NewReader(metadata)), text: metadata}
	d.UseNumber()
	v, err := d.value(0)

	// The server adds the two keys below to the metadata itself. An event that was read and is appended again already
	// has them, so accept them if the values match.
	added := map[string]string{"$schema.name": schema.GetName(), "$schema.format": schema.GetFormat().String()}
	for _, p := range v.GetObject().GetProperties() {
		switch key := p.GetKey(); {
		case strings.TrimSpace(key) == "":
			return nil, errors.New("a key is blank")
		case !strings.HasPrefix(key, "$schema."):
			properties = append(properties, p)
		case added[key] == "" || added[key] != p.GetValue().GetText():
			return nil, fmt.Errorf("the key %.100q is reserved by the server; remove it", key)
		}
	}
	return properties, err
}

const (
	// maxDepth keeps JSON metadata well below the server's limit of 100 nested protobuf messages. Each nested JSON
	// object takes three of those.
	maxDepth = 20
	// largeNumber is the smallest magnitude that we reject in metadata. A server may store such a number with an
	// exponent, and then readers cannot decode it as an integer.
	largeNumber = 1e15
)

// valueDecoder converts valid JSON to protobuf values, and keeps the order of object keys.
type valueDecoder struct {
	*json.Decoder
	text []byte
}

// token returns the next JSON token. It rejects a string with an unpaired UTF-16 surrogate, which encoding/json would
// silently replace with U+FFFD.
func (d valueDecoder) token() (json.Token, error) {
	start := d.InputOffset()
	t, err := d.Token()
	s, _ := t.(string)
	if strings.ContainsRune(s, utf8.RuneError) && hasUnpairedSurrogate(d.text[start:d.InputOffset()]) {
		return nil, fmt.Errorf("the string %.100q is not valid Unicode", s)
	}
	return t, err
}

// hasUnpairedSurrogate reports whether text, which must be valid JSON, has half a UTF-16 pair, such as a lone \ud83d.
func hasUnpairedSurrogate(text []byte) bool {
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' {
			continue
		}
		first := escapedRune(text[i:])
		switch {
		case !utf16.IsSurrogate(first):
			i++ // skip the escaped character, or the second backslash of \\ would start a new escape
		case utf16.DecodeRune(first, escapedRune(text[i+escapeLen:])) == unicode.ReplacementChar:
			return true
		default:
			i += 2*escapeLen - 1
		}
	}
	return false
}

// escapeLen is the length of a JSON escape of the form \uXXXX.
const escapeLen = 6

// escapedRune returns the value of the \uXXXX escape at the start of text, or 0 if there is none.
func escapedRune(text []byte) rune {
	if len(text) < escapeLen || !bytes.HasPrefix(text, []byte(`\u`)) {
		return 0
	}
	n, _ := strconv.ParseInt(string(text[2:escapeLen]), 16, 32) // valid JSON has four hex digits here
	return rune(n)
}

func (d valueDecoder) value(depth int) (*rpcpb.Value, error) {
	t, err := d.token()
	switch t := t.(type) {
	case string:
		return &rpcpb.Value{Kind: &rpcpb.Value_Text{Text: t}}, nil
	case bool:
		return &rpcpb.Value{Kind: &rpcpb.Value_Flag{Flag: t}}, nil
	case json.Number:
		f, err := t.Float64()
		if err != nil || math.Abs(f) >= largeNumber ||
			significantDigits(string(t)) != significantDigits(strconv.FormatFloat(f, 'e', -1, 64)) {
			return nil, fmt.Errorf("the server stores the number %.100s as a float; write it as a string", t)
		}
		return &rpcpb.Value{Kind: &rpcpb.Value_Number{Number: f}}, nil
	case json.Delim:
		if depth == maxDepth {
			return nil, fmt.Errorf("it is nested more than %d levels deep", maxDepth)
		}
		if t == '{' {
			return d.object(depth + 1)
		}
		return d.list(depth + 1)
	}
	return &rpcpb.Value{Kind: &rpcpb.Value_Null{}}, err
}

func (d valueDecoder) object(depth int) (*rpcpb.Value, error) {
	object, keys := new(rpcpb.Value_Object), make(map[string]bool)
	for d.More() {
		t, err := d.token()
		if err != nil {
			return nil, err
		}
		key, _ := t.(string)
		if keys[key] {
			return nil, fmt.Errorf("the key %.100q occurs twice", key)
		}

		v, err := d.value(depth)
		if err != nil {
			return nil, err
		}
		keys[key] = true
		object.Properties = append(object.Properties, &rpcpb.Property{Key: key, Value: v})
	}
	_, err := d.Token()
	return &rpcpb.Value{Kind: &rpcpb.Value_Object_{Object: object}}, err
}

func (d valueDecoder) list(depth int) (*rpcpb.Value, error) {
	list := new(rpcpb.Value_List)
	for d.More() {
		v, err := d.value(depth)
		if err != nil {
			return nil, err
		}
		list.Values = append(list.Values, v)
	}
	_, err := d.Token()
	return &rpcpb.Value{Kind: &rpcpb.Value_List_{List: list}}, err
}

// significantDigits strips the sign, decimal point, exponent, and leading and trailing zeros from a number.
func significantDigits(number string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
}
