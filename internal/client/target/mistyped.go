package target

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"unicode"

	"github.com/goeventstore/eventstore/internal/base/lazy"
	"github.com/goeventstore/eventstore/internal/client/transport"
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

// credentials matches a target, or ConnectTo in a connection string, up to the end of a valid login and password.
var credentials = lazy.Regexp(`(?i)(?:^|connect\s?to\s*=\s*)[\w+]+://(?:[\w.:~!$&'()*+,=-]|%[0-9a-f]{2})*@`)

// hide returns the error of a target that could not be parsed. If an @ is not after a valid login, the cause is probably
// a character in the password, and hide says how to write that.
func hide(s string, err error) error {
	if rest := credentials().ReplaceAllString(s, ""); !strings.Contains(rest, "@") {
		return err
	}
	return transport.Argument("invalid connection string; want %s. Percent-encode special characters in the user name and password, using "+
		"%%23 for #, %%25 for %%, %%2F for /, %%3B for ;, %%3F for ?, %%40 for @ and %%20 for a space. "+
		"Encode any others as their UTF-8 bytes, such as %%C3%%A4 for ä", exampleFor(s))
}

// exampleFor returns the form of a valid target with the same protocol as a mistyped one.
func exampleFor(s string) string {
	if name, _, _ := strings.Cut(s, ":"); isOfficial(name) {
		return fmt.Sprintf("kurrentdb://user:password@host:%d", DefaultHTTPPort)
	}
	return fmt.Sprintf("tcp://user:password@host:%d", DefaultPort)
}

// Without the @ or the host, a password is where the host or the port should be. So these errors quote neither.
var (
	errHost = errors.New("invalid host: want host:port, or [address]:port for an IPv6 address")
	errPort = errors.New("port must be 1 to 65535, and a password must be followed by @ and the host")
)

// urlProblem returns the cause of an error of url.Parse, whose text quotes the URL and parts of it.
func urlProblem(err error) error {
	if strings.Contains(err.Error(), "invalid port") {
		return errPort
	}
	return errors.New("it contains an invalid character, such as a space")
}

// exampleHost returns host[:port] with a port, for the advice in an error. It returns another example unless the text is
// clearly an address, and not user:password or a password.
func exampleHost(s string, port int) string {
	addr, _ := hostPort(s, port) // an invalid address has no host
	host, _, _ := net.SplitHostPort(addr)
	if host == "localhost" || isAddress(host) || host != "" && usualPort().MatchString(s) {
		return addr
	}
	return net.JoinHostPort("host", strconv.Itoa(port))
}

var (
	usualPort  = lazy.Regexp(fmt.Sprintf(`:(%d|%d)$`, DefaultPort, DefaultHTTPPort))
	shortValue = lazy.Regexp(`^[\w.-]{0,4}$`)
	likeName   = lazy.Regexp(`^[A-Za-z _+-]*$`)
	loginKey   = lazy.Regexp(`(?i)^(password|passwd|pass|pwd|user ?(name|id)?|login)$`)
)

// invalidValue returns the error for the value of a key. It quotes only a short value, because a longer one may have
// a password behind a wrong separator.
func invalidValue(key, value string, err error) error {
	if shortValue().MatchString(value) {
		return fmt.Errorf("key %s=%s: %w", key, value, err)
	}
	return fmt.Errorf("key %s: %w", key, err)
}

// unknownKey returns the error for a key that is none of names. It quotes only a key that resembles a known one, because
// another one may be the rest of a password after a ? or a semicolon.
func unknownKey(name string, names []string) error {
	near := nearest(removeSpaces(name), names)
	switch {
	case loginKey().MatchString(name):
		return fmt.Errorf("unknown key %q: put the credentials before the host, as in user:password@host", name)
	case likeName().MatchString(name) && 3*distance(strings.ToLower(removeSpaces(name)), strings.ToLower(near)) <= len(near):
		return fmt.Errorf("unknown key %q, did you mean %q?", name, near)
	}
	return fmt.Errorf("unknown key (not shown because it may be part of a password); did you mean %q?", near)
}
