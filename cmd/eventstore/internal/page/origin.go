package page

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// maxHost is how many bytes of a host name a refusal repeats.
const maxHost = 255

func hostName(hostPort string) string { return (&url.URL{Host: hostPort}).Hostname() }

// isListed reports whether Config.Hosts has a host name.
func (h *handler) isListed(name string) bool {
	return name != "" && slices.ContainsFunc(h.cfg.Hosts, func(listed string) bool { return strings.EqualFold(name, listed) })
}

// checkHost refuses a Host header with a name that another site could own and point at this machine. With TLS, the
// browser checks the name against the certificate.
func (h *handler) checkHost(r *http.Request) error {
	name := hostName(r.Host)
	if r.TLS != nil || strings.EqualFold(name, "localhost") || net.ParseIP(name) != nil || h.isListed(name) {
		return nil
	}
	return fmt.Errorf("the Host header has the unknown name %[1]q: if you trust it, start eventstore page with --host %[1]q, "+
		"or use an IP address", cut(name, maxHost))
}

// checkOrigin refuses a request that no script of the page has sent. A browser lets another site set keyHeader only after
// asking the handler, which never agrees. The other headers are a second check.
//
// Browsers send Sec-Fetch-Site only with TLS or to the local machine. Otherwise Origin must match Host. A proxy may have
// changed Host or removed its port, so an origin with a listed name is accepted too.
func (h *handler) checkOrigin(r *http.Request) error {
	site, origin := r.Header.Get("Sec-Fetch-Site"), r.Header.Get("Origin")
	_, originHost, _ := strings.Cut(origin, "://")
	switch name := hostName(originHost); {
	case r.Header.Get(keyHeader) == "":
		return fmt.Errorf("only the web UI itself may send this request: a proxy must forward the %s header", keyHeader)
	case site == "same-origin", site == "" && (origin == "" || originHost == r.Host || h.isListed(name)):
		return nil
	case site != "" || name == "":
		return fmt.Errorf("only the web UI itself may send this request, but it came from %q", cut(origin, maxHost))
	default:
		return fmt.Errorf("the browser uses the address %q, but the Host header is %q: behind a proxy, start eventstore page "+
			"with --host %q, or make the proxy forward the Host header with its port",
			cut(origin, maxHost), cut(r.Host, maxHost), cut(name, maxHost))
	}
}

// usesTLS reports whether the browser has sent a POST request with TLS. A proxy may have ended or begun TLS.
func usesTLS(r *http.Request) bool {
	if origin := r.Header.Get("Origin"); origin != "" {
		return strings.HasPrefix(origin, "https://")
	}
	return r.TLS != nil
}
