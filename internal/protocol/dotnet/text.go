package dotnet

import (
	"bytes"
	"encoding/json"
	"unicode/utf16"
	"unicode/utf8"
)

// TicksPerSecond is the number of .NET ticks in a second.
const TicksPerSecond = 10_000_000

// DecodeUTF8 replaces each byte that is not valid UTF-8 with U+FFFD, like a real server.
func DecodeUTF8(name string) string {
	if utf8.ValidString(name) {
		return name
	}
	return string([]rune(name))
}

// UTF16Length returns the length of a string in .NET, which counts UTF-16 code units.
func UTF16Length(s string) int {
	n := 0
	for _, r := range s {
		n += utf16.RuneLen(r)
	}
	return n
}

// EncodeIndented encodes a value as indented JSON, like a real server.
func EncodeIndented(v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")

	_ = e.Encode(v) // callers pass only values that can be encoded
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}
