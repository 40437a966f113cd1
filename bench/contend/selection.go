package contend

import (
	"fmt"
	"slices"
	"strings"
)

// Selection is the value of a flag -case: texts that are separated by commas. The empty one selects all cases.
type Selection string

// Has reports whether the name of a case contains one of the texts.
func (s Selection) Has(name string) bool {
	return slices.ContainsFunc(strings.Split(string(s), ","), func(text string) bool { return strings.Contains(name, text) })
}

// Check returns an error if one of the texts is in none of the names, because it is probably misspelled.
func (s Selection) Check(names []string) error {
	for text := range strings.SplitSeq(string(s), ",") {
		if !slices.ContainsFunc(names, Selection(text).Has) {
			return fmt.Errorf("-case %q selects nothing; the cases are %s", text, strings.Join(names, ", "))
		}
	}
	return nil
}
