package main

import (
	"runtime"

	"github.com/goeventstore/eventstore/internal/cli/program"
)

// version implements the version command.
type version struct {
	output `embed:""`
}

// Run prints the version and build information.
func (v *version) Run(std stdio) error {
	row := struct {
		Version string `json:"version"`
		Commit  string `json:"commit,omitempty"`
		Go      string `json:"go"`
		System  string `json:"system"`
	}{Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH}
	row.Version, row.Commit = program.Version()
	return printRecord(v.output, std, row)
}
