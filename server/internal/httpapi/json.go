package httpapi

import (
	"bytes"
	"encoding/json"
	"net/url"
	"strings"
)

// escaped escapes a string for use as a URL path segment.
func escaped(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// indented pretty-prints JSON the way EventStoreDB does. It returns false if text is not valid JSON, or if the result
// exceeds limit bytes.
func indented(text []byte, limit int) (out []byte, ok bool) {
	if !json.Valid(text) {
		return nil, false
	}

	depth := 0
	line := func() {
		out = append(out, '\n')
		for range depth {
			out = append(out, "  "...)
		}
	}

	for i := 0; i < len(text) && len(out) <= limit; i++ {
		switch b := text[i]; b {
		case ' ', '\t', '\r', '\n':
		case '"':
			end := i + 1
			for ; text[end] != '"'; end++ {
				if text[end] == '\\' {
					end++
				}
			}
			out = append(out, text[i:end+1]...)
			i = end
		case '{', '[':
			out = append(out, b)
			if next := firstNonSpace(text[i+1:]); next == '}' || next == ']' {
				i += 1 + bytes.IndexByte(text[i+1:], next)
				out = append(out, next)
				continue
			}
			depth++
			line()
		case '}', ']':
			depth--
			line()
			out = append(out, b)
		case ',':
			out = append(out, b)
			line()
		case ':':
			out = append(out, ": "...)
		default:
			out = append(out, b)
		}
	}
	return out, len(out) <= limit
}

// firstNonSpace returns the first byte of text that is not JSON whitespace, or 0 if there is none.
func firstNonSpace(text []byte) byte {
	for _, b := range text {
		if b != ' ' && b != '\t' && b != '\r' && b != '\n' {
			return b
		}
	}
	return 0
}
