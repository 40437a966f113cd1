// Package jsonmember reads and changes the members of a JSON object, such as the metadata of an event, without decoding
// their values. A load reads one member of each event, so a Key finds it in the usual layouts without a parser.
package jsonmember

import "bytes"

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
	members, _ := Parse(object)
	text, _ := Text(members.Get(string(k[1 : len(k)-1])))
	return text
}
