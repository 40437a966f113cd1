package tcpext

import (
	"fmt"
	"strings"
)

// Reason classifies a failure that has no result code in the TCP protocol. It is a fixed prefix of the reply's text.
type Reason uint8

// The reasons.
const (
	NoReason           Reason = iota // the text has no known prefix, as in all replies of servers
	Unsupported                      // the request is not possible over gRPC, or with the version of this node
	TooLarge                         // a server, a proxy or the gateway has rejected the request for its size
	Denied                           // access is denied, and the regular reply cannot say so
	SubscriptionFailed               // the request was not the cause, so subscribing again may succeed
	NoIndex                          // the secondary index does not exist
	CallEnded                        // the gRPC call of a write ended without a reply, so the write may be applied
)

// prefixes holds the text that starts an error reply, for each kind of failure. Do not reword these texts: clients
// parse them, and our TCP-to-gRPC proxy, which sends them, may be from another release.
var prefixes = [...]string{
	Unsupported:        "not supported over gRPC: ",
	TooLarge:           "too large: ",
	Denied:             "access denied: ",
	SubscriptionFailed: "the subscription has failed: ",
	NoIndex:            "the server has no such index, or its indexes are switched off: ",
	CallEnded:          "the call has ended: ",
}

// Text returns the text of a reply with this reason.
func (r Reason) Text(detail string) string { return prefixes[r] + detail }

// Errorf returns an error whose message is the [Reason.Text] of the formatted detail.
func (r Reason) Errorf(format string, args ...any) error {
	return fmt.Errorf("%s%w", prefixes[r], fmt.Errorf(format, args...))
}

// ParseReason is the inverse of [Reason.Text]. For any other string it returns NoReason and the whole string.
func ParseReason(text string) (r Reason, detail string) {
	for r := NoReason + 1; int(r) < len(prefixes); r++ {
		if detail, ok := strings.CutPrefix(text, prefixes[r]); ok {
			return r, detail
		}
	}
	return NoReason, text
}
