// Package program has what the programs eventstore and chief share.
package program

import (
	"cmp"
	"runtime/debug"
	"strings"
)

// release is the version of a program that GoReleaser has built. The linker sets it.
var release string

// Version returns the version of the program, and its commit if the go command has recorded one.
func Version() (version, commit string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		version = info.Main.Version
		for _, setting := range info.Settings {
			if setting.Key == "vcs.revision" {
				commit = setting.Value
			}
		}
	}
	return cmp.Or(release, version, "(devel)"), commit
}

// IsMisplacedTarget reports whether the parser of the command line has refused an argument that looks like a target.
// Such an error quotes the target, so the program replaces it with its own advice.
func IsMisplacedTarget(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "unexpected argument") && strings.Contains(err.Error(), "://")
}
