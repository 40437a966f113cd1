// Package formattest calls typed.Registry.CheckFormats for tests that expect it to fail.
package formattest

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed"
)

// Failure returns the message with which the check fails, or "" if it passes.
func Failure[E any](events *typed.Registry[E], file string) string {
	var r recorder
	events.CheckFormats(&r, file)
	return r.message
}

// Release returns the name of a new file that has the lines of a registry.
func Release[E any](t *testing.T, events *typed.Registry[E]) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "testdata", "events.txt")
	require.Contains(t, Failure(events, file), "commit the file")
	events.CheckFormats(t, file)
	return file
}

type recorder struct{ message string }

func (*recorder) Helper() {}

func (r *recorder) Errorf(format string, args ...any) { r.message += fmt.Sprintf(format, args...) }
