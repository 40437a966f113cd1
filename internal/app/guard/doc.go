// Package guard gives Evolve, decisions and callers a state of their own, so that nobody sees what another one changes.
// It has all code that walks a state with reflection: to copy it, to measure it, and to test a Clone. Begin with Guard.
package guard
