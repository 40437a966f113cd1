//go:build linux

package arch

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const sampleTests = `package sample

import "testing"

func TestPasses(t *testing.T)          {}
func TestPassesToo(t *testing.T)       {}
func TestFails(t *testing.T)           { t.Error("as planned") }
func TestSkips(t *testing.T)           { t.Skip() }
func TestSkipsAPart(t *testing.T)      { t.Run("part", func(t *testing.T) { t.Skip() }) }
func BenchmarkRuns(b *testing.B)       {}
func BenchmarkRunsParts(b *testing.B)  { b.Run("part", func(*testing.B) {}) }
func BenchmarkSkips(b *testing.B)      { b.Skip() }
`

func TestCIFailsIfATestThatItNamesDoesNotRun(t *testing.T) {
	testenv.FullLaneOnly(t)
	script, err := filepath.Abs(filepath.Join(root, ".ci", "run-named"))
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "sample_test.go"), []byte(sampleTests), 0o600))
	for names, complaint := range map[string]string{
		"TestPasses BenchmarkRuns BenchmarkRunsParts": "",
		"TestPassesToo TestPass":                      "TestPass has not run",
		"BenchmarkRunsParts BenchmarkRun":             "BenchmarkRun has not run",
		"TestPasses TestFails":                        "as planned",
		"TestPasses TestSkips":                        "TestSkips, or a part of it, was skipped",
		"TestSkipsAPart":                              "TestSkipsAPart, or a part of it, was skipped",
		"BenchmarkSkips":                              "BenchmarkSkips, or a part of it, was skipped",
	} {
		cmd := exec.CommandContext(t.Context(), script, append(strings.Fields(names), "--", "-benchtime=1x", "sample_test.go")...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.Equal(t, complaint != "", err != nil, "%s: %s", names, out)
		require.Contains(t, string(out), complaint)
	}
}
