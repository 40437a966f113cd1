package main

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"
)

// A new command must be in this list, or in the script that checks the confirmations.
func TestEachCommandThatChangesSomethingSaysSo(t *testing.T) {
	changeNothing := []string{
		"read", "tail", "status", "ping", "translate", "verify", "cluster", "version", "completion", "help",
		"streams info", "groups info", "groups parked", "projections state",
		"dev", "serve", "gateway", "page", // they run until an interrupt
		"health-check",
		"bench append", "bench read", "bench follow", // they delete what they write
	}
	script, err := os.ReadFile("testdata/script/done.txt")
	require.NoError(t, err)
	for _, command := range kong.Must(new(commandLine)).Model.Leaves(false) {
		if path := command.Path(); command.Name != "list" && !slices.Contains(changeNothing, path) {
			checked := regexp.MustCompile(`(?m)^terminal .*eventstore ` + path + ` .*\nstderr '(\^|\\A)[A-Z]`)
			require.True(t, checked.Match(script), "%s must call std.done, and done.txt must check it", path)
		}
	}
}
