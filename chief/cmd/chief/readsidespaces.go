package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// noBreakSpace often ends up in text copied from a web page. It looks like a space, but YAML treats it as a letter.
const noBreakSpace = "\u00a0"

// quotedOrComment matches quoted strings and comments in a line of YAML. A no-break space does no harm there.
var quotedOrComment = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'|(?:^|[ \t])#.*`)

// noBreakSpaceError checks whether no-break spaces caused the errors in a YAML file. If so, it returns an error naming
// the first line that has one, because the parser's errors often blame a different line.
func noBreakSpaceError(path string, data []byte, errs []error) error {
	if len(errs) == 0 {
		return nil
	}

	text, _, _ := transform.String(unicode.BOMOverride(transform.Nop), string(data))
	index := slices.IndexFunc(strings.Split(text, "\n"), func(line string) bool {
		return strings.Contains(quotedOrComment.ReplaceAllString(line, ""), noBreakSpace)
	})
	if index < 0 {
		return nil
	}

	// Parse the file again with ordinary spaces. If the errors stay the same, the no-break spaces did not cause them.
	_, remaining := new(readSidesSettings).readDocuments(path, []byte(strings.ReplaceAll(text, noBreakSpace, " ")))
	if fmt.Sprint(errors.Join(remaining...)) == fmt.Sprint(errors.Join(errs...)) {
		return nil
	}
	return fmt.Errorf("%s, line %d has a no-break space (U+00A0): replace each one in the file with an ordinary space", path, index+1)
}
