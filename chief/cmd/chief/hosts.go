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

// hosts are the names under which clients may call the HTTP API. One that begins with a dot stands for all names that end
// with it, and "*" stands for all names.
//
// The owner of a web page can let its name point to 127.0.0.1 or to a private address. A browser then allows the page to
// call the API (DNS rebinding). Such a request has the public name of the page in its header Host.
type hosts []string

// privateHosts are names that nobody can register in the public DNS.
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

// serviceHosts returns the names of the Services in the namespace of a pod. resolvConf is the text of its /etc/resolv.conf.
func serviceHosts(resolvConf []byte) hosts {
	if found := namespaceDomain.FindSubmatch(resolvConf); found != nil {
		return hosts{"." + string(found[1]), "." + string(found[2])}
	}
	return nil
}

// allow reports whether a header Host is an IP address, a name without a dot, or one of h.
func (h hosts) allow(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.ToLower(strings.Trim(host, "[]")), ".")
	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	return slices.ContainsFunc(h, func(name string) bool {
		return name == "*" || name == host || strings.HasPrefix(name, ".") && strings.HasSuffix(host, name)
	})
}

// check refuses requests for other hosts. With TLS it refuses none, because a browser compares the name with the
// certificate.
func (h hosts) check(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !h.allow(r.Host) {
			text := fmt.Sprintf("chief does not serve the host %.300q: add its name to the variable CHIEF_HTTP_HOSTS", r.Host)
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(map[string]string{"error": text, "code": "PERMISSION_DENIED"}) // fails if the client has gone
			return
		}
		next.ServeHTTP(w, r)
	})
}
