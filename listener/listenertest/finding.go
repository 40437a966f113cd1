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

// finding is an error that reports a mistake in the handler under test, and not a failure of the test's own functions.
type finding struct {
	text  string
	cause error // what the code under test returned; nil if it succeeded but left the wrong rows
}

// failure returns a finding for an error that the program under test has returned. For a panic, it includes the stack.
func failure(what string, cause error) *finding {
	f := &finding{text: what + ": " + printable(cause.Error()), cause: cause}
	if panicked, ok := nilerror.As[*eventstore.PanicError](cause); ok {
		f.text += "\n" + string(panicked.Stack)
	}
	return f
}

func (f *finding) Error() string { return f.text }

// Is matches target against the cause. A finding has Is and As instead of Unwrap, because it must not match ErrArgument
// even if the handler has returned that error.
func (f *finding) Is(target error) bool {
	return target != eventstore.ErrArgument && errors.Is(f.cause, target)
}

func (f *finding) As(target any) bool { return errors.As(f.cause, target) }

// isRetried reports whether err is worth a retry: it comes from the handler under test, and is not a panic. Such an
// error may be temporary. For example, the handler may need another event to be handled first.
func isRetried(err error) bool {
	return errors.As(err, new(*finding)) && !errors.As(err, new(*eventstore.PanicError))
}

// maxShown limits how many rows an error lists. Missing rows and unexpected rows are counted separately.
const maxShown = 20

// difference compares two lists of rows, ignoring their order but counting duplicates. It returns a line for each
// missing or extra row, or "" if the lists are equal.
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

// surplus lists the rows that have a higher count in the first map than in the second, one per line, up to a limit.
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

// printable quotes text if it has newlines, terminal escape codes or anything else that would garble an error message.
func printable(text string) string {
	isOdd := func(r rune) bool { return !unicode.IsPrint(r) || r == unicode.ReplacementChar }
	if strings.ContainsFunc(text, isOdd) {
		return strconv.Quote(text)
	}
	return text
}
