package chief

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// asUTF8 removes a byte-order mark, and converts UTF-16 that has one. Other text stays as it is.
func asUTF8(text []byte) []byte {
	text, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), text) // never fails, because it replaces what it cannot decode
	return text
}

// jsonAny represents a google.protobuf.Any in JSON, as a base64 string. A field tagged omitzero is omitted if the
// message is empty.
type jsonAny struct{ *anypb.Any }

func (a jsonAny) IsZero() bool { return missing(a.Any) }

func (a jsonAny) MarshalJSON() ([]byte, error) {
	encoded, err := proto.Marshal(a.Any)
	if err != nil {
		return nil, err
	}
	return json.Marshal(encoded)
}

func (a *jsonAny) UnmarshalJSON(text []byte) error {
	var encoded []byte
	err := json.Unmarshal(text, &encoded)
	if other := ""; errors.As(err, new(base64.CorruptInputError)) && json.Unmarshal(text, &other) == nil {
		// Protobuf's JSON format also allows unpadded and URL-safe base64, which encoding/json rejects.
		encoded, err = base64.RawStdEncoding.DecodeString(strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(other, "=")))
	}
	if err != nil {
		return err
	}

	a.Any = new(anypb.Any)
	return proto.Unmarshal(encoded, a.Any)
}

type jsonMeta struct {
	EntityID       string             `json:"entity_id,omitempty"`
	RevisionNumber uint32             `json:"revision_number,omitempty"`
	RevisionDate   *time.Time         `json:"revision_date,omitempty"`
	Data           map[string]jsonAny `json:"data,omitempty"`
	Headers        []jsonHeader       `json:"headers,omitempty"`
}

type jsonHeader struct {
	Key    string  `json:"key"`
	String *string `json:"string_value,omitempty"`
	Bytes  *[]byte `json:"bytes_value,omitempty"`
}

func metaOf(m *chiefpb.MetaData) *jsonMeta {
	meta := &jsonMeta{EntityID: m.GetEntityId(), RevisionNumber: m.GetRevisionNumber()}
	if m.GetRevisionDate() != nil {
		meta.RevisionDate = new(m.GetRevisionDate().AsTime())
	}

	for key, value := range m.GetData() {
		if meta.Data == nil {
			meta.Data = make(map[string]jsonAny)
		}
		meta.Data[key] = jsonAny{value}
	}

	for _, h := range m.GetHeaders() {
		header := jsonHeader{Key: h.GetKey()}
		switch value := h.GetValue().(type) {
		case *chiefpb.Header_StringValue:
			header.String = &value.StringValue
		case *chiefpb.Header_BytesValue:
			header.Bytes = &value.BytesValue
		}
		meta.Headers = append(meta.Headers, header)
	}
	return meta
}
