// Package panics passes a panic from a helper goroutine on to the goroutine that waits for it. Helpers run functions of
// the application, such as hooks and storages, and the application can recover from their panics only in its own
// goroutine.
package panics

import "runtime"

// Relay remembers how a function ended. The zero value stands for a normal return.
type Relay struct {
	value  any
	exited bool // the function panicked or called runtime.Goexit instead of returning
}

// Run calls f and recovers from its panic. If f calls runtime.Goexit, Run does not return, so signal the end of the
// goroutine in a deferred call.
func (r *Relay) Run(f func()) {
	defer func() { r.value = recover() }()
	r.exited = true
	f()
	r.exited = false
}

// IsAbnormal reports whether Raise would not return.
func (r *Relay) IsAbnormal() bool { return r.exited }

// Raise panics with the same value if the function has panicked, and calls runtime.Goexit if the function has. Call it
// after the goroutine of Run has signaled its end.
func (r *Relay) Raise() {
	if r.value != nil {
		panic(r.value)
	}
	if r.exited {
		runtime.Goexit()
	}
}
