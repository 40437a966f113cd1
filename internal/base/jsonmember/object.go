package jsonmember

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"
)

// Member is a key of a JSON object with the JSON of its value.
type Member struct {
	Key   string
	Value []byte
}

// Object is what encoding/json makes of a map[string]json.RawMessage, at a fraction of the cost: members in the order
// of their keys, and each key once. The zero value is the empty object.
type Object []Member

// Parse splits a JSON object into its members, and reports false if data is anything else. Of several members with one
// key, the last one counts. The values share memory with data.
func Parse(data []byte) (Object, bool) {
	if !json.Valid(data) || trimSpace(data)[0] != '{' {
		return nil, false
	}

	o := make(Object, 0, 4)
	for key, value := range All(data) {
		o = append(o, Member{string(key), value})
	}

	slices.Reverse(o) // CompactFunc keeps the first of equal members
	slices.SortStableFunc(o, func(a, b Member) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(o, func(a, b Member) bool { return a.Key == b.Key }), true
}

func (o Object) search(key string) (index int, found bool) {
	return slices.BinarySearchFunc(o, key, func(m Member, key string) int { return strings.Compare(m.Key, key) })
}

// Get returns the value of a key, or nil.
func (o Object) Get(key string) []byte {
	if i, found := o.search(key); found {
		return o[i].Value
	}
	return nil
}

// Set adds a member, or replaces its value.
func (o *Object) Set(key string, value []byte) {
	i, found := o.search(key)
	if !found {
		*o = slices.Insert(*o, i, Member{Key: key})
	}
	(*o)[i].Value = value
}

// Delete removes a member, if there is one with this key.
func (o *Object) Delete(key string) {
	if i, found := o.search(key); found {
		*o = slices.Delete(*o, i, i+1)
	}
}

// JSON returns the object in new memory. It leaves out the members whose value is nil.
func (o Object) JSON() []byte {
	size := len("{}")
	for _, m := range o {
		size += len(`"":,`) + len(m.Key) + len(m.Value)
	}

	data := append(make([]byte, 0, size), '{')
	for _, m := range o {
		if m.Value == nil {
			continue
		}
		if len(data) > 1 {
			data = append(data, ',')
		}
		data = AppendString(data, m.Key)
		data = append(data, ':')
		data = append(data, m.Value...)
	}
	return append(data, '}')
}

// AppendString appends a string as json.Marshal writes it.
func AppendString(data []byte, text string) []byte {
	for _, c := range []byte(text) {
		if c < ' ' || c >= utf8.RuneSelf || c == '"' || c == '\\' || c == '<' || c == '>' || c == '&' {
			quoted, _ := json.Marshal(text) // it accepts every string
			return append(data, quoted...)
		}
	}

	data = append(data, '"')
	data = append(data, text...)
	return append(data, '"')
}

// Text returns the text of a valid JSON value, and false if that is no string. It can share memory with the value.
func Text(value []byte) (text []byte, isString bool) {
	if len(value) == 0 || value[0] != '"' {
		return nil, false
	}
	if bytes.IndexByte(value, '\\') < 0 && utf8.Valid(value) {
		return value[1 : len(value)-1], true
	}

	var unescaped string
	err := json.Unmarshal(value, &unescaped)
	return []byte(unescaped), err == nil
}

// All yields the text of each key of an object with its value, and nothing for another value. The JSON must be valid.
func All(object []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		rest := trimSpace(object)
		if len(rest) == 0 || rest[0] != '{' {
			return
		}

		for rest[0] != '}' { // rest begins with a brace or a comma
			rest = trimSpace(rest[1:])
			if rest[0] == '}' {
				return
			}

			var quoted, value []byte
			quoted, rest = cutValue(rest)
			value, rest = cutValue(trimSpace(rest[1:])) // rest begins with the colon
			key, _ := Text(quoted)
			if !yield(key, value) {
				return
			}
		}
	}
}

// cutValue returns the value with which the rest of a valid object begins, and what follows it after any space.
func cutValue(data []byte) (value, rest []byte) {
	end, depth := 0, 0
	for {
		switch data[end] {
		case '"':
			end += stringLength(data[end:])
		case '{', '[':
			depth++
			end++
		case '}', ']':
			depth--
			end++
		default:
			if depth == 0 { // a number, true, false or null
				end = bytes.IndexAny(data, ",} \t\r\n") - 1
			}
			end++
		}

		if depth == 0 {
			return data[:end:end], trimSpace(data[end:])
		}
	}
}

// stringLength returns the length of the valid string with which data begins, including its quotes.
func stringLength(data []byte) int {
	for end := 1; ; end++ {
		end += bytes.IndexByte(data[end:], '"')
		backslashes := end - len(bytes.TrimRight(data[:end], `\`))
		if backslashes%2 == 0 {
			return end + 1
		}
	}
}

// trimSpace removes the space before the next token of valid JSON.
func trimSpace(data []byte) []byte {
	for len(data) > 0 && data[0] <= ' ' {
		data = data[1:]
	}
	return data
}
