package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
)

// askNode reads the gossip document of one node.
func (g *Gossip) askNode(ctx context.Context, s seed) reply {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Timeout)
	defer cancel()
	u := url.URL{Scheme: "http", Host: s.addr, Path: "/gossip", RawQuery: "format=json"}
	if g.cfg.TLS != nil {
		u.Scheme = "https"
	}
	members, err := g.fetchMembers(ctx, s, u.String())
	if err != nil {
		return reply{err: fmt.Errorf("gossip from %s over %s: %w", s.addr, u.Scheme, g.explainError(err))}
	}
	return reply{members: members}
}

// newClient returns a client for one request, since the next request may be hours away. Dialling ends with ctx. The
// context that http.Transport passes to DialContext would not end it, because the transport may use the connection for
// later requests.
func (g *Gossip) newClient(ctx context.Context, s seed) *http.Client {
	t := &http.Transport{
		DialContext: func(_ context.Context, network, _ string) (net.Conn, error) {
			return g.cfg.Dial(ctx, network, s.dial)
		},
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 64 << 10,
	}
	if g.cfg.TLS != nil {
		t.TLSClientConfig = g.currentTLS()
		if t.TLSClientConfig.ServerName == "" {
			t.TLSClientConfig.ServerName = s.name // "" stands for the host of the URL
		}
	}
	return &http.Client{Transport: t, CheckRedirect: sameHost}
}

// sameHost allows redirects to the same node only.
func sameHost(req *http.Request, via []*http.Request) error {
	first := via[0].URL
	if req.URL.Host != first.Host || req.URL.Scheme != first.Scheme {
		return fmt.Errorf("it redirects to %s://%s; if this belongs to the cluster, use it in the target", req.URL.Scheme, req.URL.Host)
	}
	if len(via) > 3 {
		return errors.New("it redirects more than 3 times")
	}
	return nil
}

func (g *Gossip) fetchMembers(ctx context.Context, s seed, address string) ([]Member, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if g.cfg.GRPC && s.name != "" { // a proxy in front of the nodes may choose them by the name
		req.Host = net.JoinHostPort(s.name, req.URL.Port())
	}
	req.Header.Set("Accept", "application/json")
	resp, err := g.newClient(ctx, s).Do(req)
	if err != nil {
		if wrapped := new(url.Error); errors.As(err, &wrapped) {
			err = wrapped.Err // the caller adds the address
		}
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // nothing was written
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusRequestTimeout:
		return nil, fmt.Errorf("%s: a single node before 21.2 has no gossip unless GossipOnSingleNode is set; use its TCP port instead", resp.Status)
	default:
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // on an error, use what has arrived
		return nil, fmt.Errorf("%s %q", resp.Status, text)
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument+1))
	switch {
	case err != nil:
		return nil, err
	case len(b) > maxDocument:
		return nil, fmt.Errorf("the reply has more than %d bytes", maxDocument)
	}
	members, writes, err := parse(b)
	if err == nil {
		g.tcpNeedsOption.Store(bytes.Contains(b, []byte(`"httpEndPointIp"`))) // servers before 20.6 do not have this key
		g.whole.Store(writes.whole)
		g.ordered.Store(writes.ordered)
	}
	return members, err
}

// dialError is an error of dialling. Its text does not repeat the address, which askNode adds.
type dialError struct{ *net.OpError }

func (e dialError) Error() string {
	if call, ok := e.Err.(*os.SyscallError); ok { //nolint:errorlint // an error that wraps it has a text of its own
		return call.Err.Error()
	}
	return e.Err.Error()
}

func (e dialError) Unwrap() error { return e.OpError }

// refusedError is an ErrRefused with a text that names the cause.
type refusedError struct {
	text  string
	cause error
}

func (e *refusedError) Error() string { return e.text }

func (e *refusedError) Unwrap() []error { return []error{ErrRefused, e.cause} }

// explainError adds the likely cause. It adds ErrRefused when another attempt is useless.
func (g *Gossip) explainError(err error) error {
	var certificate *tls.CertificateVerificationError
	if op, ok := err.(*net.OpError); ok && op.Op == "dial" { //nolint:errorlint // as in dialError
		return dialError{op}
	}
	switch {
	case errors.Is(err, http.ErrSchemeMismatch) && g.cfg.GRPC:
		return &refusedError{"the node speaks plain HTTP on this port; add tls=false to the target", err}
	case errors.Is(err, http.ErrSchemeMismatch):
		return &refusedError{"the node speaks plain HTTP on this port (up to 5.x it always does); add gossip=http to the target", err}
	case errors.As(err, &certificate):
		names := ""
		if len(certificate.UnverifiedCertificates) > 0 {
			names = fmt.Sprintf(" (it is for %s)", strings.Join(certificateNames(certificate.UnverifiedCertificates[0]), ", "))
		}
		return &refusedError{fmt.Sprintf("the node's certificate is not accepted%s: %v", names, err), err}
	case g.cfg.TLS == nil && speaksTLS(err) && g.cfg.GRPC:
		return &refusedError{"the node speaks HTTPS on this port; remove tls=false from the target", err}
	case g.cfg.TLS == nil && speaksTLS(err):
		return &refusedError{"the node speaks HTTPS on this port; add tls=true to the target", err}
	case strings.Contains(err.Error(), "malformed HTTP"):
		return &refusedError{"this port does not speak HTTP; the HTTP port of a node is usually 2113", err}
	case g.cfg.TLS == nil && errors.Is(err, io.EOF):
		return fmt.Errorf("the node closed the connection without a reply; does it speak HTTPS on this port? %w", err)
	}
	return err
}

// speaksTLS reports whether err shows that a TLS server got plain HTTP. Such a server sends a TLS alert, and one
// written in Go sends a text.
func speaksTLS(err error) bool {
	return strings.Contains(err.Error(), `malformed HTTP response "\x15\x03`) || strings.Contains(err.Error(), "HTTP request to an HTTPS server")
}

func certificateNames(c *x509.Certificate) []string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}
