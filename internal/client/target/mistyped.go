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

// trim strips the whitespace, byte-order mark and quotes around a connection string that was pasted or read from a
// file.
func trim(s string) string {
	s = strings.TrimFunc(s, isPadding)
	for _, quote := range []string{`"`, `'`} {
		if inside, found := strings.CutPrefix(s, quote); found && strings.HasSuffix(inside, quote) {
			s = strings.TrimFunc(strings.TrimSuffix(inside, quote), isPadding)
		}
	}
	return s
}

func isPadding(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' }

// credentials matches "scheme://user:password@" if the user name and password are validly escaped. The match must be at
// the start of the connection string, or follow "ConnectTo=" as in the .NET client's format.
var credentials = lazy.Regexp(`(?i)(?:^|connect\s?to\s*=\s*)[\w+]+://(?:[\w.:~!$&'()*+,=-]|%[0-9a-f]{2})*@`)

// withEscapingAdvice improves err, the error from parsing the connection string s. A stray @ in s usually means that
// the password has an unescaped special character. In that case, the result explains how to escape it. Otherwise the
// result is err.
func withEscapingAdvice(s string, err error) error {
	if rest := credentials().ReplaceAllString(s, ""); !strings.Contains(rest, "@") {
		return err
	}
	return transport.Argument("invalid connection string; want %s. "+
		"Percent-encode special characters in the user name and password, using "+
		"%%23 for #, %%25 for %%, %%2F for /, %%3B for ;, %%3F for ?, %%40 for @ and %%20 for a space. "+
		"Encode any others as their UTF-8 bytes, such as %%C3%%A4 for ä", exampleFor(s))
}

// exampleFor returns an example of a valid connection string, for an error message. It has the same protocol as s.
func exampleFor(s string) string {
	if name, _, _ := strings.Cut(s, ":"); isOfficial(name) {
		return fmt.Sprintf("kurrentdb://user:password@host:%d", DefaultHTTPPort)
	}
	return fmt.Sprintf("tcp://user:password@host:%d", DefaultPort)
}

// These errors do not quote the host or the port, because either could be the password. That happens when a connection
// string lacks the @ or the host.
var (
	errHost = errors.New("invalid host: want host:port, or [address]:port for an IPv6 address")
	errPort = errors.New("port must be 1 to 65535, and a password must be followed by @ and the host")
)

// urlProblem returns a replacement for an error of url.Parse, whose text quotes the URL and could reveal the password.
func urlProblem(err error) error {
	if strings.Contains(err.Error(), "invalid port") {
		return errPort
	}
	return errors.New("it contains an invalid character, such as a space")
}

// exampleHost returns a host:port to suggest in an error message. It echoes the user's input s only if that is clearly
// an address, since it could also be a password. Otherwise it uses "host". The port argument fills in a missing port.
func exampleHost(s string, port int) string {
	addr, _ := hostPort(s, port) // on error, addr is empty and we use the placeholder below
	host, _, _ := net.SplitHostPort(addr)
	hasUsualPort := host != "" && usualPort().MatchString(s)
	if host == "localhost" || isIPAddress(host) || hasUsualPort {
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

// invalidValue returns the error for an invalid value of a key. It quotes the value only if it is short. A long value
// may include a password, if the user mistyped the separator before it.
func invalidValue(key, value string, err error) error {
	if shortValue().MatchString(value) {
		return fmt.Errorf("key %s=%s: %w", key, value, err)
	}
	return fmt.Errorf("key %s: %w", key, err)
}

// unknownKey returns the error for an unknown option, and suggests the most similar valid one. It quotes the unknown
// name only if that looks like a real option. Anything else could be the rest of a password with an unescaped ? or ;.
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
