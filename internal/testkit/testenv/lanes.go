package testenv

import (
	"os"
	"testing"
)

// FullLaneOnly skips a test that takes too long for the fast lane, unless the variable Full is set. Another test of
// the same kind must stay in the fast lane.
func FullLaneOnly(tb testing.TB) {
	tb.Helper()
	if Full.Get() == "" {
		tb.Skipf("NOT TESTED in the fast lane: set %s=1, as .ci/run full does", Full)
	}
}

// ByLane returns full if the variable Full is set, and otherwise fast. A test gets its size from it.
func ByLane[T any](fast, full T) T {
	if Full.Get() != "" {
		return full
	}
	return fast
}

// Missing skips a test that needs a program which is not installed. In CI the test fails instead. The error says what
// to install.
func Missing(tb testing.TB, err error) {
	tb.Helper()
	if os.Getenv("CI") != "" {
		tb.Fatal(err)
	}
	tb.Skip("NOT TESTED: ", err)
}
