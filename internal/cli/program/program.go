// Package program contains what the eventstore and chief commands share: version information, shell completion, the
// checks of a command line, the redaction of passwords in messages, and the end of an interrupted program.
package program

import (
	"cmp"
	"runtime/debug"
	"strings"

	"github.com/alecthomas/kong"
)

// release is the program's version. GoReleaser sets it through the linker, and other builds leave it empty.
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

// IsMisplacedTarget reports whether the command-line parser rejected an argument that looks like a connection string.
// Such an error quotes the string, including any password, so the caller replaces it with its own advice.
func IsMisplacedTarget(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "unexpected argument") && strings.Contains(err.Error(), "://")
}

// ConnectionArgument is the name of a positional argument that takes a connection string.
const ConnectionArgument = "connection"

// IsConnectionFlag reports whether a flag takes a connection string, which its placeholder indicates. Password
// redaction and shell completion depend on this. flag may be nil.
func IsConnectionFlag(flag *kong.Flag) bool {
	return flag != nil && flag.PlaceHolder == "CONNECTION"
}
