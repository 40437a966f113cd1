package main

import (
	"runtime"
	"runtime/debug"
)

// version is the command version.
type version struct {
	output `embed:""`
}

// Run prints what the go command has recorded in the program.
func (v *version) Run(std streams) error {
	row := struct {
		Version string `json:"version"`
		Commit  string `json:"commit,omitempty"`
		Go      string `json:"go"`
		System  string `json:"system"`
	}{Version: "(devel)", Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		row.Version = info.Main.Version
		for _, setting := range info.Settings {
			if setting.Key == "vcs.revision" {
				row.Commit = setting.Value
			}
		}
	}
	return printRecord(v.output, std, row)
}
