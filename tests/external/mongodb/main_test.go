//go:build linux

package mongodb

import (
	"fmt"
	"log/slog"
	"os"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	if os.Getenv(instanceVariable) != "" {
		fmt.Fprintln(os.Stderr, runInstance())
		os.Exit(1)
	}
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	goleak.VerifyTestMain(m)
}
