package server

import (
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// failingListener is a listener whose Accept fails for a while.
type failingListener struct {
	net.Listener
	err      error
	failures *atomic.Int32 // how often Accept fails
}

func (l failingListener) Accept() (net.Conn, error) {
	if l.failures.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Err: l.err}
	}
	return l.Listener.Accept()
}

// TestAServerGoesOnAfterAFailedAccept checks that TCP and HTTP accept connections again when Accept has failed: because
// the process has no file descriptors left, and because the system has no memory, which net/http does not expect.
func TestAServerGoesOnAfterAFailedAccept(t *testing.T) {
	for _, failure := range []error{syscall.EMFILE, syscall.ENOBUFS} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			s, err := Start(Config{Listen: func(n, addr string) (net.Listener, error) {
				l, err := network.Listen(n, addr)
				failures := new(atomic.Int32)
				failures.Store(10)
				return failingListener{l, failure, failures}, err
			}})
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()
			(&node{Server: s, network: network}).peer(t).pings()
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.HTTPURL()+"/ping", http.NoBody)
			require.NoError(t, err)
			reply, err := (&http.Transport{DialContext: network.Dial, DisableKeepAlives: true}).RoundTrip(r)
			require.NoError(t, err)
			require.NoError(t, reply.Body.Close())
			require.Equal(t, http.StatusOK, reply.StatusCode)
		})
	}
}
