package secure

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

var (
	// afterKey matches the value of a key for a password. It takes all the rest, because a password can have the
	// character that separates keys.
	afterKey = lazy.Regexp(`(?is)(?:password|passwd|pwd|credentials)["']?\s*[=:]\s*(.+)`)
	// beforeLogin matches a string up to where a login can begin: after a scheme, also a mistyped one. Without a scheme, only
	// the users that each server has tell a login from other strings with a colon.
	beforeLogin = lazy.Regexp(`^((?:[^:]*[=\s"'])?)(?:admin|ops):|^([^:]*[:/]/)`)
	// address matches a host with a port that is clearly not a user with a password of digits.
	address = lazy.Regexp(`(?:\[[^]]*](?::\d+)?|(?:\.\w+|localhost):\d{1,5}|:\d{0,2}(?:113|431[78]|5432))(?:$|[/?,;"'])`)
	// hosts matches the text after an @ if it is clearly not the rest of a password.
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

func passwordRange(text string) (start, end int) {
	start, end = loginRange(text)
	if found := afterKey().FindStringSubmatchIndex(text); found != nil {
		return min(start, found[2]), len(text)
	}
	return start, end
}

// loginRange returns where the password of user:password is. Without one, both results are the length of the text.
func loginRange(text string) (start, end int) {
	if i := strings.IndexByte(text, ':'); i >= 0 && strings.HasPrefix(text[i:], "://") {
		start = i + len("://")
	}
	if colon, at := strings.IndexByte(text[start:], ':'), strings.LastIndexByte(text, '@'); colon >= 0 && at > start+colon {
		if hosts().MatchString(text[at+1:]) {
			return start + colon + 1, at
		}
		return start + colon + 1, len(text)
	}
	if found := beforeLogin().FindStringSubmatch(text); found != nil {
		before := found[1] + found[2]
		rest := address().ReplaceAllStringFunc(text[len(before):], func(s string) string { return strings.ReplaceAll(s, ":", " ") })
		if colon := strings.IndexByte(rest, ':'); colon >= 0 {
			return len(before) + colon + 1, len(text)
		}
	}
	return len(text), len(text)
}
