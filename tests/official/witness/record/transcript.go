package record

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A transcript collects the steps of one scenario.
type transcript struct {
	addr  string
	tag   string // begins every name that the scenario makes
	steps []*step
}

type step struct {
	t             *transcript
	number        int
	call          string
	many          bool // requests are a list
	requests      []proto.Message
	responses     []proto.Message
	code, message string
	details       []proto.Message
	trailers      metadata.MD
	note          string
	order         []string
	seen          int // steps begun when order last grew
}

// line is a step as it is written.
type line struct {
	Step      int    `json:"step"`
	Call      string `json:"call"`
	Request   any    `json:"request,omitempty"`
	Responses []any  `json:"responses,omitempty"`
	Order     string `json:"order,omitempty"`
	Code      string `json:"code,omitempty"`
	Message   string `json:"message,omitempty"`
	Details   []any  `json:"details,omitempty"`
	Trailers  any    `json:"trailers,omitempty"`
	Note      string `json:"note,omitempty"`
}

func newTranscript(addr string) *transcript {
	var random [4]byte
	_, _ = rand.Read(random[:]) // it never fails
	return &transcript{addr: addr, tag: "w" + hex.EncodeToString(random[:]) + "-"}
}

func (t *transcript) add(s *step) *step {
	s.t, s.number = t, len(t.steps)+1
	s.seen = s.number
	t.steps = append(t.steps, s)
	return s
}

func (s *step) remark(note string) {
	if s.note != "" {
		s.note += "; "
	}
	s.note += note
}

// did keeps the order of what was sent, what was got and which steps lay between.
func (s *step) did(what string) {
	if now := len(s.t.steps); now > s.seen {
		s.order = append(s.order, fmt.Sprintf("step %d", now))
		s.seen = now
	}
	s.order = append(s.order, what)
}

// sequence shortens sent, got, got, step 3, got to "sent 1, got 2, step 3, got 1". It is empty
// where everything was sent first and nothing lay between.
func (s *step) sequence() string {
	var parts []string
	for i := 0; i < len(s.order); {
		n := i
		for n < len(s.order) && s.order[n] == s.order[i] {
			n++
		}
		if strings.HasPrefix(s.order[i], "step") {
			parts = append(parts, s.order[i])
		} else {
			parts = append(parts, fmt.Sprintf("%s %d", s.order[i], n-i))
		}
		i = n
	}
	if len(parts) <= 2 {
		return ""
	}
	return strings.Join(parts, ", ")
}

// lines writes the steps down, normalised.
func (t *transcript) lines() ([]byte, error) {
	var lines []*line
	n := newNormaliser(t)
	for _, s := range t.steps {
		l := &line{Step: s.number, Call: s.call, Order: s.sequence(), Code: s.code, Message: s.message}
		requests := s.values(s.requests)
		if s.many {
			l.Request = requests
		} else if len(requests) > 0 {
			l.Request = requests[0]
		}
		l.Responses = s.values(s.responses)
		l.Details = s.values(s.details)
		if trailers := trailerValues(s.trailers); len(trailers) > 0 {
			l.Trailers = trailers
		}
		l.Note = s.note // to which values may have added
		n.findPositions("", l.Request)
		n.findPositions("", l.Responses)
		lines = append(lines, l)
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	for _, l := range lines {
		l.Request = n.value("", l.Request, false)
		if list, ok := l.Request.([]any); ok {
			l.Request = shorten(list)
		}
		l.Responses = shorten(n.list(l.Responses))
		l.Message = n.text(l.Message)
		l.Details = n.list(l.Details)
		l.Trailers = n.value("", l.Trailers, false)
		l.Note = n.text(l.Note)
		if err := e.Encode(l); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// values turns messages into plain JSON values.
func (s *step) values(messages []proto.Message) []any {
	var values []any
	for _, m := range messages {
		var v any
		text, err := protojson.Marshal(m)
		if err == nil {
			err = json.Unmarshal(text, &v)
		}
		if err != nil {
			v = map[string]any{"unreadable": err.Error()}
		}
		if hasUnknown(m) && !strings.Contains(s.note, "unknown fields") {
			s.remark("has unknown fields, not shown")
		}
		values = append(values, v)
	}
	return values
}

// hasUnknown says whether the server sent fields that the linked-in protocol lacks.
func hasUnknown(m proto.Message) bool {
	unknown := false
	_ = protorange.Range(m.ProtoReflect(), func(p protopath.Values) error {
		if inner, ok := p.Index(-1).Value.Interface().(protoreflect.Message); ok {
			unknown = unknown || len(inner.GetUnknown()) > 0
		}
		return nil
	})
	return unknown
}

func trailerValues(trailers metadata.MD) map[string]any {
	out := map[string]any{}
	for k, v := range trailers {
		switch k {
		case "date", "server", "content-type", "content-length", "grpc-status-details-bin":
		default:
			out[k] = strings.Join(v, ", ")
		}
	}
	return out
}

// shorten keeps both ends of a long list of messages and counts, by kind, what lay between.
func shorten(messages []any) []any {
	const ends = 3
	if len(messages) <= 40 {
		return messages
	}
	omitted := map[string]int{}
	for _, r := range messages[ends : len(messages)-ends] {
		if m, ok := r.(map[string]any); ok {
			for kind := range m {
				omitted[kind]++
			}
		}
	}
	out := append(messages[:ends:ends], map[string]any{"omitted": omitted})
	return append(out, messages[len(messages)-ends:]...)
}
