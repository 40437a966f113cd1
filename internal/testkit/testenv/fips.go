package testenv

import (
	"os"
	"os/exec"
	"testing"
)

// InFIPSMode reports whether this process runs with GODEBUG=fips140=only. If it does not, InFIPSMode runs the top-level
// test t in a process that does, and the caller must return.
func InFIPSMode(t *testing.T) bool {
	t.Helper()
	const mode = "fips140=only"
	if os.Getenv("GODEBUG") == mode {
		return true
	}

	again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") // #nosec G204 G702 -- this test's own program
	again.Env = append(os.Environ(), "GODEBUG="+mode)
	if out, err := again.CombinedOutput(); err != nil {
		t.Fatalf("with GODEBUG=%s: %v\n%s", mode, err, out)
	}
	return false
}
