package main

import "testing"

// Each registry has its own file.
func TestFormats(t *testing.T) {
	roomEvents.CheckFormats(t, "testdata/room-events.txt")
	nameEvents.CheckFormats(t, "testdata/name-events.txt")
}
