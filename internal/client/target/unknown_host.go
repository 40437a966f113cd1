package target

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// failedLookup matches the text of a *net.DNSError, and captures the host. Gossip errors keep only the text of such an
// error, so errors.As would not find it.
var failedLookup = lazy.Regexp(`\blookup ([^\s:]+)(?: on \S+)?: `)

// UnknownHost returns a replacement for a "host not found" error whose address may be part of a password, and nil for
// any other error. text is the connection string.
//
// Some connection strings are valid even though their host is missing: in tcp://admin:1234 the password has become the
// port, and in tcp://admin:p@ssword part of it has become the host. Only the failed lookup reveals that.
func UnknownHost(text string, err error) error {
	lookup := failedLookup().FindStringSubmatch(err.Error())
	if lookup == nil {
		return nil
	}

	text, _ = FromHTTP(text)
	t, invalid := Parse(text)
	if invalid != nil {
		return nil //nolint:nilerr // nothing was looked up for a target that is not valid
	}

	addrs := strings.Split(t.Addr, ",")
	host, port, _ := net.SplitHostPort(addrs[0])
	last, _, _ := net.SplitHostPort(addrs[len(addrs)-1])
	// Check that the failed lookup was for one of our hosts. net/http looks up a non-ASCII name in its Punycode form,
	// which won't match t.Addr, so assume that any xn-- name is ours.
	isOwnHost := strings.Contains(t.Addr, lookup[1]) || strings.HasPrefix(lookup[1], "xn--")
	if !isOwnHost || strings.ContainsAny(host, ".:") {
		return nil
	}

	hasLogin := strings.Contains(text, "@"+host)
	hasPorts := strings.Contains(text, last+":")
	usualPort := port == strconv.Itoa(DefaultPort) || port == strconv.Itoa(DefaultHTTPPort)
	isOnlyHostAndPort := !hasLogin && len(addrs) == 1
	mayBeUserName := isOnlyHostAndPort || !hasPorts || host == "admin"
	switch {
	case hasLogin && !strings.Contains(text, "@"+host+":"):
		return hiddenError{fmt.Sprintf("the host in the connection string was not found, and is not shown "+
			"because it may be part of the password; want %s, with %%40 for an @ in the password", exampleFor(text)), err}
	case !usualPort && mayBeUserName:
		return hiddenError{fmt.Sprintf("the host %q was not found; if this is a user name, want %s", host, exampleFor(text)), err}
	}
	return nil
}

// hiddenError wraps an error but replaces its message, because the original message may contain a part of a password.
type hiddenError struct {
	text  string
	cause error
}

func (e hiddenError) Error() string { return e.text }

func (e hiddenError) Unwrap() error { return e.cause }
