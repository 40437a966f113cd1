package eventstoreotel

import (
	"strings"

	"go.opentelemetry.io/otel/attribute"
)

// validText replaces invalid UTF-8 with a question mark. Every string from the program or the server must pass through
// it, because one invalid string makes an OTLP exporter drop a whole batch of spans or metrics.
func validText(text string) string { return strings.ToValidUTF8(text, "?") }

// validAttributes returns a copy of attrs with invalid UTF-8 replaced in all keys and string values.
func validAttributes(attrs []attribute.KeyValue) []attribute.KeyValue {
	valid := make([]attribute.KeyValue, len(attrs))
	for i, a := range attrs {
		valid[i] = validAttribute(a)
	}
	return valid
}

func validAttribute(a attribute.KeyValue) attribute.KeyValue {
	key := attribute.Key(validText(string(a.Key)))

	switch a.Value.Type() {
	case attribute.STRING:
		return key.String(validText(a.Value.AsString()))
	case attribute.STRINGSLICE:
		texts := a.Value.AsStringSlice() // a copy
		for i, text := range texts {
			texts[i] = validText(text)
		}
		return key.StringSlice(texts)
	default:
		return attribute.KeyValue{Key: key, Value: a.Value}
	}
}
