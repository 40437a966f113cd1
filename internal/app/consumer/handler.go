package consumer

import (
	"runtime/debug"

	"github.com/goeventstore/eventstore"
)

// Call calls a handler. It returns the handler's error, or an *eventstore.PanicError when the handler panics.
func Call(handler func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &eventstore.PanicError{Value: v, Stack: debug.Stack()}
		}
	}()
	return handler()
}
