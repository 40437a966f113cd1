package devserver

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
)

// The standard ports are EventStoreDB's defaults. In a cluster, each node's ports are PortStep above the previous
// node's, as server.StartCluster assigns them.
const (
	StandardPort    = 2113
	standardTCPPort = 1113
	PortStep        = 10
)

// maxAttempts is how many sets of ports we try before reporting that no free port was found.
const maxAttempts = 50

// startOnFreePorts starts the nodes, and retries with random ports if a port is in use. A port that the user chose is
// never replaced.
func (s *Server) startOnFreePorts() (err error) {
	port, tcp := StandardPort, standardTCPPort
	fixed := s.cfg.Port != nil && *s.cfg.Port != 0
	if fixed {
		port = *s.cfg.Port
	} else if s.cfg.Port != nil {
		port = randomPort()
	}
	// With a custom gRPC port, avoid the default TCP port too. Otherwise, clients that use the default ports could
	// reach this server over TCP, but another one over gRPC.
	if port != StandardPort {
		tcp = randomTCPPort(port)
	}

	for range maxAttempts {
		s.addresses = s.addresses[:0]
		for id := range max(s.cfg.Cluster, 1) {
			s.addresses = append(s.addresses, loopback(port+id*PortStep))
		}
		s.server.HTTP = loopback(port)
		s.server.TCP = loopback(tcp)

		err = s.startNodes()
		failed, ok := errors.AsType[*portError](err)
		if !ok {
			return err
		}

		if slices.Contains(s.addresses, failed.addr) {
			if fixed {
				return fmt.Errorf("%w: choose another port with --port, or 0 for a free port", failed)
			}
			port = randomPort()
		}
		tcp = randomTCPPort(port)
	}
	return fmt.Errorf("no free port found after %d attempts: %w", maxAttempts, err)
}

// randomPort returns a random port below the operating system's ephemeral range. Otherwise, an outgoing connection
// could take a node's port while the node is down, and the node could not restart.
func randomPort() int { return 10_000 + rand.IntN(22_000) }

// randomTCPPort returns a random port for the TCP protocol that cannot collide with any node's gRPC port. port is the
// first node's gRPC port.
func randomTCPPort(port int) int { return randomPort()/PortStep*PortStep + (port+1)%PortStep }

const loopbackIP = "127.0.0.1"

func loopback(port int) string { return net.JoinHostPort(loopbackIP, strconv.Itoa(port)) }

// portError marks a failure to listen on an address, so that startup can try another port. We wrap every listen error,
// because operating systems report an unavailable port in different ways.
type portError struct {
	addr string
	err  error
}

func (e *portError) Error() string { return e.err.Error() }
func (e *portError) Unwrap() error { return e.err }

// withPortErrors wraps a function like net.Listen so that its errors are of type *portError, which names the address.
func withPortErrors(listen func(network, addr string) (net.Listener, error)) func(network, addr string) (net.Listener, error) {
	return func(network, addr string) (net.Listener, error) {
		l, err := listen(network, addr)
		if err != nil {
			return nil, &portError{addr, err}
		}
		return l, nil
	}
}
