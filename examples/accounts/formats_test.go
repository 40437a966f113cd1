package main

import "testing"

func TestFormats(t *testing.T) {
	accountEvents.CheckFormats(t, "testdata/events.txt")
}
