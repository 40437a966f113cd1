package target

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/goeventstore/eventstore/internal/transport"
)

// trim removes what files, forms and shells leave around a target: blanks, line ends, a byte-order mark and quotes.
func trim(s string) string {
	s = strings.TrimFunc(s, isAround)
	for _, quote := range []string{`"`, `'`} {
		if inside, found := strings.CutPrefix(s, quote); found && strings.HasSuffix(inside, quote) {
			s = strings.TrimFunc(strings.TrimSuffix(inside, quote), isAround)
		}
	}
	return s
}

func isAround(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' }

// credentials matches a target, or ConnectTo in a connection string, up to the end of a valid login and password. The
// errors for these do not quote them.
var credentials = regexp.MustCompile(`(?i)(?:^|connect\s?to\s*=\s*)[\w+]+://(?:[\w.:~!$&'()*+,=-]|%[0-9a-f]{2})*@`)

// hide returns the error of a target that could not be parsed. If a part of the text may be a password that was
// mistyped, hide replaces the error, because that may quote this part.
func hide(s string, err error) error {
	if rest := credentials.ReplaceAllString(s, ""); !strings.Contains(rest, "@") {
		return err
	}
	return transport.Argument("the target is not valid; want %s. In the user and the password, write "+
		"%%23 for #, %%25 for %%, %%2F for /, %%3B for ;, %%3F for ?, %%40 for @ and %%20 for a blank. "+
		"Write other special characters as their bytes in UTF-8, such as %%C3%%A4 for ä", exampleFor(s))
}

// exampleFor returns the form of a valid target with the same protocol as a mistyped one.
func exampleFor(s string) string {
	if name, _, _ := strings.Cut(s, ":"); isOfficial(name) {
		return fmt.Sprintf("kurrentdb://user:password@host:%d", DefaultHTTPPort)
	}
	return fmt.Sprintf("tcp://user:password@host:%d", DefaultPort)
}
