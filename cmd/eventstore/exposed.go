package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/server"
)

// This file keeps an insecure server off the network. A server is insecure if it has the well-known default passwords,
// sends passwords without TLS, or runs with --no-auth. It may then accept only local connections, unless the user
// passes --insecure.

// listener describes one of the server's listen addresses, along with the flag that sets it.
type listener struct {
	flag, addr string
	tls        bool
}

func (s *serve) listeners() []listener {
	all := []listener{{"--tcp", s.TCP, s.dialect.TLS}, {"--http", s.HTTP, s.dialect.TLS}}
	if s.Secure != "" {
		all = append(all, listener{"--secure", s.Secure, true})
	}
	if s.Page != "" && s.Page != "off" {
		all = append(all, listener{"--page", s.Page, s.TLSCert != ""})
	}
	return all
}

// checkAddress returns an error if a listen address is malformed, or would expose an insecure server without
// --insecure. Passwords stored in a --db directory are checked later, by checkPasswords.
func (s *serve) checkAddress(l listener) error {
	host, port, err := net.SplitHostPort(l.addr)
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT, such as 127.0.0.1:1113", l.addr)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("the port of %q must be a number from 0 to 65535, got %q", l.addr, port)
	}

	var risks []string
	if s.NoAuth {
		risks = append(risks, "no authorization (--no-auth)")
	} else if s.DB == "" {
		risks = append(risks, "the default passwords")
	}
	if !l.tls {
		risks = append(risks, "no TLS")
	}

	if s.Insecure || len(risks) == 0 || isLocal(host) {
		return nil
	}
	return fmt.Errorf("other machines can connect to %q, and this server has %s: use an address such as 127.0.0.1:%s, "+
		"or allow it with --insecure", l.addr, strings.Join(risks, " and "), port)
}

// isLocal reports whether host is a loopback address, which other machines cannot reach.
func isLocal(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// checkPasswords refuses to expose a database to the network while its admin or ops user has the default password.
// --insecure disables this check.
func (s *serve) checkPasswords(ctx context.Context, std stdio) (err error) {
	exposed := false
	for _, l := range s.listeners() {
		host, _, _ := net.SplitHostPort(l.addr) // already validated by checkAddress
		exposed = exposed || !isLocal(host)
	}
	if !exposed || s.Insecure {
		return nil
	}

	// Try the passwords on a temporary server. It listens on in-memory pipes, so nobody else can connect to it.
	listeners := map[string]*pipeListener{"tcp:0": newPipeListener(), "http:0": newPipeListener()}
	srv, err := server.Start(server.Config{ //nolint:contextcheck // Start does not wait
		DB: s.DB, TCP: "tcp:0", HTTP: "http:0",
		Listen: func(_, addr string) (net.Listener, error) { return listeners[addr], nil },
		Logger: logger(s.Log, std.err, slog.LevelWarn), // warns if the directory contains no database yet
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, srv.Close()) }() //nolint:contextcheck // Close is quick and must not be interrupted

	transport := &http.Transport{DialContext: listeners["http:0"].dial, DisableKeepAlives: true}
	for _, login := range []string{"admin", "ops"} {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, srv.HTTPURL()+"/ping", http.NoBody)
		if err != nil {
			return err
		}
		r.SetBasicAuth(login, "changeit")

		reply, err := transport.RoundTrip(r)
		if err != nil {
			return fmt.Errorf("check for default passwords: %w", err)
		}
		_ = reply.Body.Close()

		if reply.StatusCode != http.StatusUnauthorized {
			return fmt.Errorf("the user %s in %s still has the default password, and other machines can connect to this server: change the "+
				"password while the server listens on 127.0.0.1, or allow it with --insecure", login, s.DB)
		}
	}
	return nil
}
