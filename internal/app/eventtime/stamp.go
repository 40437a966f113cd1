package eventtime

import (
	"bytes"
	"encoding/json"
	"time"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// Stamp returns a copy of an event's metadata with t as its last key, in place of any time that it has. It reports
// false, and returns the metadata as it is, if that is neither empty nor a JSON object.
func Stamp(metadata []byte, t time.Time) (stamped []byte, ok bool) {
	members, ok := otherMembers(metadata)
	if !ok {
		return metadata, false
	}

	stamped = make([]byte, 0, len(members)+len(beforeTime)+len(time.RFC3339Nano)+len(`{,"}`))
	stamped = append(stamped, '{')
	if len(members) > 0 {
		stamped = append(stamped, members...)
		stamped = append(stamped, ',')
	}
	stamped = append(stamped, beforeTime...)
	stamped = t.UTC().AppendFormat(stamped, time.RFC3339Nano)
	return append(stamped, `"}`...), true
}

// otherMembers returns the text between the braces of a JSON object, without the member Key.
func otherMembers(metadata []byte) (members []byte, isObject bool) {
	if len(metadata) == 0 {
		return nil, true
	}

	object := bytes.TrimSpace(metadata)
	if !json.Valid(metadata) || object[0] != '{' {
		return nil, false
	}

	if bytes.Contains(object, member) {
		all, _ := jsonmember.Parse(object)
		all.Delete(Key)
		object = all.JSON()
	}
	return bytes.TrimSpace(object[1 : len(object)-1]), true
}
