package eventstoreotel

import (
	"strings"

	"go.opentelemetry.io/otel/attribute"
)

// validText replaces the bytes of text that are not UTF-8. Each text that comes from the program or the server must
// pass through it, because an OTLP exporter drops a whole batch of spans or metrics for one string that is not valid.
func validText(text string) string { return strings.ToValidUTF8(text, "?") }

// validAttributes returns a copy of attrs in which validText is applied to keys, strings and slices of strings.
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
