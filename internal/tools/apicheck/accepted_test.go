package apicheck

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// acceptedChanges returns the lines of accepted.txt, without its comments.
func acceptedChanges(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile("accepted.txt")
	require.NoError(t, err)

	lines := strings.Split(string(text), "\n")
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" || line[0] == '#' })
}

// compare returns the messages that no accepted change covers, and the accepted changes that cover no message.
func compare(messages, accepted []string) (unlisted, stale []string) {
	stale = slices.Clone(accepted)
	for _, message := range messages {
		coversMessage := func(line string) bool { return covers(line, message) }
		if !slices.ContainsFunc(accepted, coversMessage) {
			unlisted = append(unlisted, message)
		}
		stale = slices.DeleteFunc(stale, coversMessage)
	}
	return unlisted, stale
}

// decoration matches what apidiff and expose add to a name, as in "(*Client).Open" and "Client.Open, type".
var decoration = regexp.MustCompile(`[(*)]|, .*`)

// covers reports whether a line of accepted.txt covers a message of apidiff. The removal of a name covers its members.
func covers(line, message string) bool {
	subject, change, _ := strings.Cut(message, ": ")
	name := decoration.ReplaceAllString(subject, "")

	removed, isRemoval := strings.CutSuffix(line, ": removed")
	isMember := isRemoval && change == "removed" && strings.HasPrefix(name, removed+".")
	return isMember || line == name+": "+change
}

func TestOnlyTheAcceptedChangesPass(t *testing.T) {
	covered := []string{
		"(*Client).Open: removed",
		"Client.Open, type: removed",
		"./p.Old: removed",
		"./p.Old.Field, type argument 1: removed",
		"F: changed from func() to func(int)",
	}
	others := []string{
		"(*Client).OpenAll: removed",
		"Client: removed",
		"./p.Older: removed",
		"Old: removed",
		"F: changed from func() to func(string)",
		"F: removed",
	}
	accepted := []string{"Client.Open: removed", "./p.Old: removed", "F: changed from func() to func(int)", "G: removed"}

	unlisted, stale := compare(slices.Concat(covered, others), accepted)
	require.Equal(t, others, unlisted)
	require.Equal(t, []string{"G: removed"}, stale)
}

func TestTheChangelogNamesEachAcceptedChange(t *testing.T) {
	unreleased, _, _ := strings.Cut(textOf(t, "CHANGELOG.md"), "\n## "+release(t))

	for _, line := range acceptedChanges(t) {
		name, _, _ := strings.Cut(line, ": ")
		last := name[strings.LastIndex(name, ".")+1:]
		if !regexp.MustCompile("[`.]" + last + "`").MatchString(unreleased) {
			t.Errorf("CHANGELOG.md has no upgrade step for %s", name)
		}
	}
}
