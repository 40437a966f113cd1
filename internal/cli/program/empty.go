package program

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"
)

// mayBeEmpty lists the placeholders of the flags for which an empty value has a meaning: no roles, no groups, or the
// metadata key or entity whose name is empty.
var mayBeEmpty = []string{"ROLES", "GROUPS", "KEY", "ENTITY"}

// checkEmptyFlags returns an error if a flag has an empty value, as it does when a script passes an unset variable. The
// command would take the flag for absent, and use another server, memory, no TLS or all streams.
func checkEmptyFlags(parsed *kong.Context) error {
	for _, step := range parsed.Path {
		if step.Flag == nil || slices.Contains(mayBeEmpty, step.Flag.PlaceHolder) {
			continue
		}
		if isEmpty(parsed.Value(step)) {
			return fmt.Errorf("--%s is empty: give it a value, or leave the flag out", step.Flag.Name)
		}
	}
	return nil
}

// isEmpty reports whether the value of a flag is an empty string, an empty list, or a list with an empty string. A
// pointer is never empty, because its command can tell an empty value from none.
func isEmpty(value reflect.Value) bool {
	if value.Kind() != reflect.Slice {
		return value.Kind() == reflect.String && value.Len() == 0
	}

	for _, item := range value.Seq2() {
		if isEmpty(item) {
			return true
		}
	}
	return value.Len() == 0
}
