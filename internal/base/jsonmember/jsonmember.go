// Package jsonmember reads one member of a JSON object, such as the metadata of an event. A load does that for each
// event, so the usual layouts need no parser and no allocation.
package jsonmember

import (
	"bytes"
	"encoding/json"
)

// Key is the key of a member in its quotes. It is found only where it is written without escapes.
type Key []byte

// NewKey returns the Key with a name that needs no escapes.
func NewKey(name string) Key { return Key(`"` + name + `"`) }

// StringIn returns the text of the string that an object has under the key at its top level, or nil. Of several such
// members, the last one counts. It need not notice that the rest of the object is invalid. The text can share memory
// with the object.
func (k Key) StringIn(object []byte) []byte {
	before, after, hasKey := bytes.Cut(object, k)
	if !hasKey {
		return nil
	}

	// A key in a nested object would be followed by a second closing brace, and one in a string by a backslash.
	isTopLevel := len(before) > 0 && before[0] == '{' && before[len(before)-1] != '\\' && bytes.IndexByte(after, '}') == len(after)-1
	if isTopLevel {
		value, isString := bytes.CutPrefix(bytes.TrimLeft(after, ": "), []byte(`"`))
		text, rest, isClosed := bytes.Cut(value, []byte(`"`))
		if isString && isClosed && bytes.IndexByte(text, '\\') < 0 && !bytes.Contains(rest, k) {
			return text
		}
	}
	return k.parse(object)
}

func (k Key) parse(object []byte) []byte {
	var members map[string]json.RawMessage
	var text string
	if json.Unmarshal(object, &members) != nil || json.Unmarshal(members[string(k[1:len(k)-1])], &text) != nil {
		return nil
	}
	return []byte(text)
}
