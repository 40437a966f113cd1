// Package guard keeps a program from changing a state of an aggregate that the cache, a snapshot or a caller shares. It
// has all code that walks such a state with reflection: to copy it, to measure it, and to test a Clone. Begin with Guard.
package guard
