package changes_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/formattest"
	"github.com/goeventstore/eventstore/typed"
)

// shown returns the block of text in the page that starts with prefix, without its indentation.
func shown(t *testing.T, prefix string) string {
	t.Helper()
	page, err := os.ReadFile("../../how-to/change-an-application.md")
	require.NoError(t, err)
	unindented := regexp.MustCompile(`(?m)^ +`).ReplaceAllString(string(page), "")
	_, rest, found := strings.Cut(unindented, "```text\n"+prefix)
	require.True(t, found, "no block of the page starts with %s", prefix)
	rest, _, _ = strings.Cut(rest, "```")
	return prefix + rest
}

// addedBy returns the lines that CheckFormats adds in the first release of a change. It must add none in the others.
func addedBy(t *testing.T, before *typed.Registry[payment], releases ...*typed.Registry[payment]) []string {
	t.Helper()
	file := formattest.Release(t, before)
	printed := formattest.Failure(releases[0], file)
	for _, events := range releases {
		events.CheckFormats(t, file)
	}
	return regexp.MustCompile(`(?m)^\+ .*`).FindAllString(printed, -1)
}

func TestARenamedFieldFailsTheTest(t *testing.T) {
	file := formattest.Release(t, inDollars.events)
	require.Contains(t, formattest.Failure(first.events, file), "- \"paid\".dollars float\n+ \"paid\".cents integer\n")
}
