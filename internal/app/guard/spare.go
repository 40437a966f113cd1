package guard

import (
	"hash/maphash"
	"reflect"
	"slices"
	"unsafe"
)

// To catch a callback that modifies its input, we hash the input before and after the call. That alone would miss an
// append into a slice's spare capacity, which can corrupt another slice that shares the array. So we also watch the
// element just past the slice's end.

type spare struct {
	// memory is the raw bytes just past a slice's end. Never follow pointers in it, as other goroutines may write it.
	memory []byte
	sum    uint64
}

// end returns the address after the last element of a slice.
func (r reference) end() uintptr { return r.at + uintptr(r.length)*r.t.Elem().Size() }

// recordSpare hashes the start of a slice's unused capacity, so that we can tell later whether someone appended to it.
func (f *fingerprint) recordSpare(slice reflect.Value, r reference) {
	switch {
	case slice.Len() == slice.Cap():
	case !f.isNested:
		// Appending to a top-level slice such as state.Items is allowed, because we clip its capacity first if it is
		// shared. Remember where it ends, so that we don't blame such an append on a nested slice that ends there too.
		f.outerEnds = append(f.outerEnds, r.end())
	case !slices.Contains(f.outerEnds, r.end()):
		// Appending in place to a nested slice such as state.Groups[0] is a bug, because other copies of the state
		// share its array. To detect it, hash the slot that such an append would overwrite.
		at := unsafe.Add(slice.UnsafePointer(), r.end()-r.at)
		memory := unsafe.Slice((*byte)(at), r.t.Elem().Size()) //nolint:gosec // one element, within the capacity
		f.spares = append(f.spares, spare{memory, maphash.Bytes(fingerprintSeed, memory)})
	}
}

// isAppendedIn reports whether a callback built its result by appending into the spare capacity of an input slice.
func (s spare) isAppendedIn(result any) bool {
	if maphash.Bytes(fingerprintSeed, s.memory) == s.sum {
		return false
	}

	// Someone has written just past the slice's end, but it may have been another goroutine. Blame the callback only if
	// the value that it returned includes that memory.
	at := reflect.ValueOf(s.memory).Pointer()
	for r := range fingerprintOf(result, noLimit).seen {
		if r.at <= at && at < r.end() {
			return true
		}
	}
	return false
}
