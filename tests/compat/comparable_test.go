package compat

import "github.com/goeventstore/eventstore"

// Users can compare the values of this structure and have them as keys of a map. internal/tools/apicheck checks that for
// the other public types, but this one is an alias of an internal type.
var _ map[eventstore.Window]bool
