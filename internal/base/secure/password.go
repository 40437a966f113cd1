package secure

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

var (
	// afterKey captures what follows a key such as "password=". It takes the whole rest of the string, because a
	// password can contain the character that separates keys.
	afterKey = lazy.Regexp(`(?is)(?:password|passwd|pwd|credentials)["']?\s*[=:]\s*(.+)`)
	// beforeLogin matches the text in front of a user:password, such as "tcp://" or the mistyped "tcp:/". Without such
	// a scheme, it recognizes only the default users "admin:" and "ops:", or any colon would look like a login.
	beforeLogin = lazy.Regexp(`^((?:[^:]*[=\s"'])?)(?:admin|ops):|^([^:]*[:/]/)`)
	// address matches a host:port such as "localhost:1113", so that we don't mistake it for a user:password.
	address = lazy.Regexp(`(?:\[[^]]*](?::\d+)?|(?:\.\w+|localhost):\d{1,5}|:\d{0,2}(?:113|431[78]|5432))(?:$|[/?,;"'])`)
	// hosts matches text that starts with a host and a well-known port, such as "db:5432".
	hosts = lazy.Regexp(`^[\w.-]+:(?:\d113|5432)(?:$|[/?,;"'])`)
)

// FindPassword returns the part of a string that may be a password, or "". The string is a single value, such as an
// argument, and may be a URL or a connection string of any kind, even a mistyped one. When in doubt, FindPassword
// returns too much.
func FindPassword(text string) string {
	start, end := passwordRange(text)
	return text[start:end]
}

// HidePassword returns text with the result of FindPassword redacted.
func HidePassword(text string) string {
	if start, end := passwordRange(text); start < end {
		return text[:start] + "..." + text[end:]
	}
	return text
}

// passwordRange returns the byte offsets of a possible password in text. They are equal if there is none.
func passwordRange(text string) (start, end int) {
	start, end = loginRange(text)
	if found := afterKey().FindStringSubmatchIndex(text); found != nil {
		return min(start, found[2]), len(text)
	}
	return start, end
}

// loginRange returns the byte offsets of the password in a user:password login. If there is none, both are len(text).
func loginRange(text string) (start, end int) {
	if i := strings.IndexByte(text, ':'); i >= 0 && strings.HasPrefix(text[i:], "://") {
		start = i + len("://")
	}

	if colon, at := strings.IndexByte(text[start:], ':'), strings.LastIndexByte(text, '@'); colon >= 0 && at > start+colon {
		if hosts().MatchString(text[at+1:]) { // a host follows, so this @ ends the password
			return start + colon + 1, at
		}
		return start + colon + 1, len(text)
	}

	// The @ may be missing or mistyped, as in "postgres://bob:secret#db", and the password must still be found.
	if found := beforeLogin().FindStringSubmatch(text); found != nil {
		before := found[1] + found[2]
		// Blank out the colons in each host:port, so that the first colon left is the one in user:password.
		rest := address().ReplaceAllStringFunc(text[len(before):], func(s string) string { return strings.ReplaceAll(s, ":", " ") })
		if colon := strings.IndexByte(rest, ':'); colon >= 0 {
			return len(before) + colon + 1, len(text)
		}
	}
	return len(text), len(text)
}
