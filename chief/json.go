package chief

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"strings"
	"time"
	"unicode/utf16"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// asUTF8 converts JSON in UTF-8 or UTF-16 to UTF-8 without a byte-order mark. JSON starts with an ASCII character, so a
// zero among the first two bytes reveals UTF-16 even without a mark.
func asUTF8(text []byte) []byte {
	var order binary.ByteOrder
	switch {
	case len(text) < 2 || len(text)%2 != 0:
	case text[0] == 0 || bytes.HasPrefix(text, []byte{0xFE, 0xFF}):
		order = binary.BigEndian
	case text[1] == 0 || bytes.HasPrefix(text, []byte{0xFF, 0xFE}):
		order = binary.LittleEndian
	}

	if order != nil {
		units := make([]uint16, len(text)/2)
		for i := range units {
			units[i] = order.Uint16(text[2*i:])
		}
		text = []byte(string(utf16.Decode(units)))
	}
	return bytes.TrimPrefix(text, []byte("\uFEFF"))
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
		date := m.GetRevisionDate().AsTime()
		meta.RevisionDate = &date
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
