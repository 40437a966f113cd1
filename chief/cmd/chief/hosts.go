package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// hosts is the allowlist of host names for the HTTP API. An entry that starts with a dot matches every name with that
// suffix, and "*" matches all names.
//
// The list protects against DNS rebinding. In that attack, the owner of a web page points its domain at 127.0.0.1 or a
// private address, and the browser then lets the page call the API. Such a request still carries the page's public
// domain in its Host header, so it can be rejected.
type hosts []string

// privateHosts are domains that are always allowed, because nobody can register them in the public DNS.
var privateHosts = hosts{".localhost", ".local", ".internal", ".home.arpa", ".svc"}

var hostPattern = regexp.MustCompile(`^(\*|\.?[a-z0-9_-]+(\.[a-z0-9_-]+)*)$`)

func (e *environment) hosts(name string) (h hosts) {
	for _, word := range e.list(name) {
		h = append(h, strings.TrimSuffix(strings.ToLower(word), "."))
	}
	if slices.ContainsFunc(h, func(word string) bool { return !hostPattern.MatchString(word) }) {
		e.invalid(name, "a comma-separated list of host names without ports, such as chief.example.com or .example.com, or *")
	}
	return h
}

// namespaceDomain matches the first search domain of a pod in Kubernetes, such as bank.svc.cluster.local.
var namespaceDomain = regexp.MustCompile(`(?m)^search\s+(([a-z0-9-]+)\.svc\.[a-z0-9.-]*[a-z0-9])`)

// serviceHosts returns the domain suffixes of the Kubernetes Services in this pod's namespace. It finds the namespace
// in resolvConf, the contents of /etc/resolv.conf.
func serviceHosts(resolvConf []byte) hosts {
	if found := namespaceDomain.FindSubmatch(resolvConf); found != nil {
		return hosts{"." + string(found[1]), "." + string(found[2])}
	}
	return nil
}

// allow reports whether a request with this Host header may be served. IP addresses and names without a dot are always
// allowed. Other names must match the allowlist.
func (h hosts) allow(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.ToLower(strings.Trim(host, "[]")), ".")

	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	return slices.ContainsFunc(h, func(name string) bool {
		matchesSuffix := strings.HasPrefix(name, ".") && strings.HasSuffix(host, name)
		return name == "*" || name == host || matchesSuffix
	})
}

// check is middleware that rejects a request whose Host header is not allowed. Requests over TLS are exempt, because a
// browser already verifies the host name against the certificate.
func (h hosts) check(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !h.allow(r.Host) {
			text := fmt.Sprintf("chief does not serve the host %.300q: add its name to the variable CHIEF_HTTP_HOSTS", r.Host)
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusForbidden)
			// Writing fails only if the client has disconnected, so ignore the error.
			_ = json.NewEncoder(w).Encode(map[string]string{"error": text, "code": "PERMISSION_DENIED"})
			return
		}

		next.ServeHTTP(w, r)
	})
}
