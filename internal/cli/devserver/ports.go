package devserver

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
)

// The standard ports, and the distance between the ports of two nodes; see server.StartCluster.
const (
	StandardPort    = 2113
	standardTCPPort = 1113
	PortStep        = 10
)

// maxAttempts is how many combinations of ports a start tries.
const maxAttempts = 50

// startOnFreePorts starts the nodes, and chooses other ports while one is in use. The TCP port is the standard one only
// together with the standard port for gRPC, so that both lead to the same server.
func (s *Server) startOnFreePorts() (err error) {
	port, tcp := StandardPort, standardTCPPort
	fixed := s.cfg.Port != nil && *s.cfg.Port != 0
	if fixed {
		port = *s.cfg.Port
	} else if s.cfg.Port != nil {
		port = randomPort()
	}
	if port != StandardPort {
		tcp = randomTCPPort(port)
	}
	for range maxAttempts {
		s.addresses = s.addresses[:0]
		for id := range max(s.cfg.Cluster, 1) {
			s.addresses = append(s.addresses, loopback(port+id*PortStep))
		}
		s.server.HTTP, s.server.TCP = loopback(port), loopback(tcp)
		var failed *portError
		if err = s.startNodes(); !errors.As(err, &failed) {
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

// randomPort returns a port below those that operating systems assign. The port of a node that is down is then not
// given to an outgoing connection, and is still free when the node starts again.
func randomPort() int { return 10_000 + rand.IntN(22_000) }

// randomTCPPort returns a random port for TCP that no node has for gRPC, if the first node has this port.
func randomTCPPort(port int) int { return randomPort()/PortStep*PortStep + (port+1)%PortStep }

const loopbackIP = "127.0.0.1"

func loopback(port int) string { return net.JoinHostPort(loopbackIP, strconv.Itoa(port)) }

// portError says that a listener could not be opened. Systems differ in their errors for a port that is not available.
type portError struct {
	addr string
	err  error
}

func (e *portError) Error() string { return e.err.Error() }
func (e *portError) Unwrap() error { return e.err }

// reportPort makes a function such as net.Listen fail with a *portError.
func reportPort(listen func(network, addr string) (net.Listener, error)) func(network, addr string) (net.Listener, error) {
	return func(network, addr string) (net.Listener, error) {
		l, err := listen(network, addr)
		if err != nil {
			return nil, &portError{addr, err}
		}
		return l, nil
	}
}
