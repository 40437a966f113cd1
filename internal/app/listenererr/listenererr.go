// Package listenererr has the errors of package listener that typed and eventsrc need too. They are defined here, so
// that a program with aggregates and no listener does not build one.
package listenererr

import "errors"

// Package listener exports these errors, and documents them.
var (
	ErrStoreUnavailable = errors.New("the store is not available")
	ErrNotFollowed      = errors.New("the listener does not follow this event")
)
