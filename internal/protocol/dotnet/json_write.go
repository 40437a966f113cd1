package dotnet

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf8"
)

// AppendQuoted appends a JSON string in quotes, with the escapes that a real server writes.
func AppendQuoted(b []byte, s string) []byte {
	b = append(b, '"')
	if isPlain(s) {
		b = append(b, s...)
		return append(b, '"')
	}

	for _, c := range s {
		switch i := strings.IndexRune("\b\f\n\r\t\"\\", c); {
		case i >= 0:
			b = append(b, '\\', `bfnrt"\`[i])
		case c < ' ' || c == '\u0085' || c == '\u2028' || c == '\u2029':
			const digits = "0123456789abcdef"
			b = append(b, '\\', 'u', digits[c>>12], digits[c>>8&15], digits[c>>4&15], digits[c&15])
		default:
			b = utf8.AppendRune(b, c)
		}
	}
	return append(b, '"')
}

// isPlain reports whether a string needs no escaping.
func isPlain(s string) bool {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}

// CopyValue reads the next value and appends it as a real server would format it. It adds a comma if b needs one.
func (r *JSONReader) CopyValue(b []byte) ([]byte, bool) {
	for depth := len(r.open); r.Next(); {
		startsItem := r.Kind != ObjectEnd && r.Kind != ArrayEnd
		switch {
		case r.Kind == Comment: // comments are left out
			continue
		case startsItem && !strings.Contains("{[:", string(b[len(b)-1])):
			b = append(b, ',')
		}

		switch r.Kind {
		case Member:
			b = append(AppendQuoted(b, r.Text), ':')
		case Text:
			b = AppendQuoted(b, r.Text)
		default:
			b = append(b, r.literal...)
		}

		if len(r.open) == depth {
			return b, true
		}
	}
	return b, false
}

// formatFloat formats a number like .NET: with up to 15 significant digits if they parse back to the same value, and
// otherwise with up to 17.
func formatFloat(f float64) string {
	if f == 0 {
		return "0.0"
	}

	precision := 15
	text := strconv.FormatFloat(f, 'E', precision-1, 64)
	if back, _ := strconv.ParseFloat(text, 64); back != f {
		precision = 17
		text = strconv.FormatFloat(f, 'E', precision-1, 64)
	}

	digits, exponent, _ := strings.Cut(text, "E")
	whole, fraction, _ := strings.Cut(digits, ".")
	fraction = strings.TrimRight(fraction, "0")
	e, _ := strconv.Atoi(exponent)

	switch {
	case e > -5 && e < precision:
		return strconv.FormatFloat(f, 'f', max(1, len(fraction)-e), 64)
	case fraction != "":
		whole += "."
	}
	return whole + fraction + "E" + exponent
}

// ReadText reads any value and converts it to a string like a real server. The result for null is "".
func (r *JSONReader) ReadText() string {
	value, ok := r.CopyValue([]byte{':'})
	switch {
	case !ok || r.Kind == Null || r.Kind == Undefined:
		return ""
	case r.Kind == Text:
		return r.Text
	case r.Kind == Boolean:
		return strings.ToUpper(r.literal[:1]) + r.literal[1:]
	case r.Kind == ObjectEnd || r.Kind == ArrayEnd:
		var out bytes.Buffer
		// Our reader accepts JavaScript's "undefined", but json.Indent does not. A value that contains it yields "".
		_ = json.Indent(&out, value[1:], "", "  ")
		return out.String()
	default:
		return r.literal
	}
}
