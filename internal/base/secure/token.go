package secure

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
)

// Token returns a bearer token without the white space around it, because a file often ends with a line end. The error
// does not contain the token.
func Token(token string) (string, error) {
	token = strings.TrimSpace(token)
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", errors.New("want a token of visible ASCII characters, without the word Bearer")
	}
	return token, nil
}

// CheckPlainToken returns an error unless a token may be sent to addr, host:port, without TLS.
func CheckPlainToken(addr string) error {
	host, _, _ := net.SplitHostPort(addr) // an invalid address has no host, and is refused
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost") {
		return nil
	}
	return fmt.Errorf("a token is sent without TLS only to a loopback address, and not to %s; use TLS", addr)
}
