package main

import "testing"

func TestFormats(t *testing.T) {
	lotEvents.CheckFormats(t, "testdata/events.txt")
}
