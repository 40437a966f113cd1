package main

import "testing"

// The registry of the saga has the types of all others.
func TestFormats(t *testing.T) {
	sagaEvents.CheckFormats(t, "testdata/events.txt")
}
