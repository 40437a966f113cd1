package listenertest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/nilerror"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// finding is a mistake of the handler, as opposed to a failure of the test's own functions.
type finding struct {
	text  string
	cause error // nil for rows that differ
}

// failure returns the finding for an error of the program.
func failure(what string, cause error) *finding {
	f := &finding{text: what + ": " + printable(cause.Error()), cause: cause}
	if panicked, ok := nilerror.As[*eventstore.PanicError](cause); ok {
		f.text += "\n" + string(panicked.Stack)
	}
	return f
}

func (f *finding) Error() string { return f.text }

// Is and As stand in for Unwrap, because a finding must not match ErrArgument even if the handler has returned that.
func (f *finding) Is(target error) bool {
	return target != eventstore.ErrArgument && errors.Is(f.cause, target)
}

func (f *finding) As(target any) bool { return errors.As(f.cause, target) }

// isRetried reports whether err is a failure of the handler that may pass, and is no panic.
func isRetried(err error) bool {
	return errors.As(err, new(*finding)) && !errors.As(err, new(*eventstore.PanicError))
}

// maxShown is how many wanted rows an error shows, and how many unwanted ones.
const maxShown = 20

// difference returns a line for each row that only one side has, or has more often. It returns "" if the sides are equal.
func difference(want, got []string) string {
	wanted, found := countRows(want), countRows(got)
	if maps.Equal(wanted, found) {
		return ""
	}
	equal := 0
	for row, n := range wanted {
		equal += min(n, found[row])
	}
	lines := surplus("want", wanted, found) + surplus("got ", found, wanted)
	if equal > 0 {
		lines += "\n\tand " + eventinfo.Count(equal, "equal row")
	}
	return lines
}

func countRows(rows []string) map[string]int {
	count := make(map[string]int, len(rows))
	for _, row := range rows {
		count[row]++
	}
	return count
}

// surplus lists the rows that others lacks, or has less often.
func surplus(label string, rows, others map[string]int) string {
	differing := slices.Sorted(maps.Keys(rows))
	differing = slices.DeleteFunc(differing, func(row string) bool { return rows[row] <= others[row] })
	var lines strings.Builder
	for _, row := range differing[:min(len(differing), maxShown)] {
		fmt.Fprintf(&lines, "\n\t%s %s", label, printable(row))
		if rows[row] > 1 {
			fmt.Fprintf(&lines, " (%d times instead of %d)", rows[row], others[row])
		}
	}
	if len(differing) > maxShown {
		fmt.Fprintf(&lines, "\n\t%s %s", label, eventinfo.Count(len(differing)-maxShown, "more row"))
	}
	return lines.String()
}

// printable quotes a text that would otherwise break the lines of an error, or control a terminal.
func printable(text string) string {
	isOdd := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	if strings.ContainsFunc(text, isOdd) {
		return strconv.Quote(text)
	}
	return text
}
