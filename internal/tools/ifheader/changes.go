package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// span is a range of lines.
type span struct{ first, count int }

type spans []span

func (all spans) contain(line int) bool {
	return slices.ContainsFunc(all, func(s span) bool { return line >= s.first && line-s.first < s.count })
}

// hunk matches the head of a change in a diff, and captures the first line in the new file and the number of lines, unless that is 1.
var hunk = regexp.MustCompile(`^@@ -\S+ \+(\d+)(?:,(\d+))? @@`)

// changedLines compares the Go files of the work tree with a commit. The lines of a file that was only moved have not changed,
// and all lines of a file that git does not track yet have.
func changedLines(ctx context.Context, root, commit string) (map[string]spans, error) {
	diff, err := git(ctx, root, "-c", "core.quotePath=false", "diff", "--no-ext-diff", "--no-color", "--no-prefix", "--unified=0",
		"--inter-hunk-context=0", "--find-renames", "-l0", "--diff-filter=d", commit, "--", "*.go")
	if err != nil {
		return nil, err
	}
	changed := make(map[string]spans)
	var name string
	for line := range strings.Lines(diff) {
		if path, isName := strings.CutPrefix(line, "+++ "); isName {
			name = strings.TrimSpace(path)
		}
		if match := hunk.FindStringSubmatch(line); match != nil {
			first, _ := strconv.Atoi(match[1]) // both are digits
			count, _ := strconv.Atoi(cmp.Or(match[2], "1"))
			changed[name] = append(changed[name], span{first, count})
		}
	}

	untracked, err := git(ctx, root, "-c", "core.quotePath=false", "ls-files", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(untracked) {
		changed[strings.TrimSpace(line)] = spans{{1, math.MaxInt}}
	}
	return changed, nil
}

func git(ctx context.Context, dir string, args ...string) (string, error) {
	var complaint strings.Builder
	cmd := exec.CommandContext(ctx, "git", args...) // #nosec G204 G702 -- the arguments are constants, and a commit that a developer names
	cmd.Dir = dir
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, complaint.String())
	}
	return string(out), nil
}
