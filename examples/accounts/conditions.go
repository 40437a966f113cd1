package main

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/goeventstore/eventstore/eventsrc"
)

// conditionError is the error for a request whose preconditions failed.
type conditionError struct {
	status int // the HTTP status code of the response
	reason string
}

func (e *conditionError) Error() string { return e.reason }

// checkConditions evaluates the If-Match and If-None-Match headers according to RFC 9110, and returns a *conditionError
// if the request must not proceed. It compares them with the parameter "now", the account's current version, which
// responses must also use as their ETag. If the account does not exist, now.Sequence is -1.
func checkConditions(r *http.Request, now eventsrc.Token) error {
	if header := r.Header.Values("If-Match"); header != nil {
		found, valid := findETag(header, now, strongOnly)
		switch {
		case !valid:
			return &conditionError{http.StatusBadRequest, "If-Match is not a list of ETags"}
		case !found:
			return &conditionError{http.StatusPreconditionFailed, "the current ETag does not match If-Match"}
		}
	}

	if header := r.Header.Values("If-None-Match"); header != nil {
		found, valid := findETag(header, now, allowWeak)
		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		switch {
		case !valid:
			return &conditionError{http.StatusBadRequest, "If-None-Match is not a list of ETags"}
		case found && isRead:
			return &conditionError{http.StatusNotModified, "the current ETag still matches If-None-Match"}
		case found:
			return &conditionError{http.StatusPreconditionFailed, "the current ETag matches If-None-Match"}
		}
	}
	return nil
}

// firstETag matches the first ETag of a list, and the comma after it.
var firstETag = regexp.MustCompile(`^((?:W/)?"[^\x00-\x20"\x7f]*")[ \t]*(?:,|$)`)

// These are the values for findETag's last argument, which says whether to accept weak ETags (those with W/ in front).
const (
	strongOnly = false
	allowWeak  = true
)

// findETag reports whether a header matches the current state. The header is either *, which matches any state, or a
// list of ETags. Weak ETags, which begin with W/, match only if weak is true, because If-Match must not accept them.
func findETag(header []string, now eventsrc.Token, weak bool) (found, valid bool) {
	list := strings.Join(header, ",")
	if strings.Trim(list, " \t") == "*" {
		return now.Sequence >= 0, true
	}

	for {
		list = strings.TrimLeft(list, ", \t")
		if list == "" {
			return found, true
		}

		first := firstETag.FindStringSubmatch(list)
		if first == nil {
			return false, false
		}
		list = list[len(first[0]):]

		token, err := eventsrc.ParseToken(first[1]) // another program's ETag may fail to parse: it just does not match
		isAllowed := weak || !strings.HasPrefix(first[1], "W/")
		if err == nil && token == now && now.Sequence >= 0 && isAllowed {
			found = true
		}
	}
}
