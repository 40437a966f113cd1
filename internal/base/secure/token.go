package secure

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
)

// Token validates a bearer token and trims the white space around it, because files often end with a newline. The error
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
	host, _, _ := net.SplitHostPort(addr) // an invalid address yields an empty host, which is rejected below
	ip, err := netip.ParseAddr(host)
	isLoopback := err == nil && ip.IsLoopback()
	if isLoopback || strings.EqualFold(host, "localhost") {
		return nil
	}
	return fmt.Errorf("refusing to send a token to %s without TLS; use TLS or a loopback address", addr)
}
