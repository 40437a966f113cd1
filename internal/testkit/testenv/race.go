package testenv

import (
	"runtime/debug"
	"slices"
	"testing"
)

// SkipUnderRace skips the rest of a test that counts the allocations of encoding/json, if the race detector is on.
func SkipUnderRace(t *testing.T) {
	t.Helper()
	info, _ := debug.ReadBuildInfo()
	if slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector makes the pools of encoding/json allocate at random")
	}
}
