package secure_test

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// CloseWrite ends one direction only: the client reads what was written before, and can still write. It also works
// before the handshake.
func TestCloseWriteEndsOneDirection(t *testing.T) {
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS()
	defer web.Close()
	network := memnet.New()
	plain, err := network.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l := secure.Listen(plain, &tls.Config{Certificates: web.TLS.Certificates})
	defer func() { require.NoError(t, l.Close()) }()
	pair := func() (client, server net.Conn) {
		client, err := network.Dial(t.Context(), "tcp", l.Addr().String())
		require.NoError(t, err)
		server, err = l.Accept()
		require.NoError(t, err)
		return client, server
	}

	client, server := pair()
	require.NoError(t, server.(*secure.Conn).CloseWrite())
	_, err = io.ReadAll(client)
	require.NoError(t, err)
	require.NoError(t, server.Close())
	require.NoError(t, client.Close())

	client, server = pair()
	shaken := tls.Client(client, &tls.Config{InsecureSkipVerify: true})
	received := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(server)
		received <- string(b)
	}()
	go func() {
		_, _ = server.Write([]byte("hello")) // waits for the handshake
		_ = server.(*secure.Conn).CloseWrite()
	}()
	b, err := io.ReadAll(shaken)
	require.NoError(t, err)
	require.Equal(t, "hello", string(b))
	_, err = shaken.Write([]byte("goodbye"))
	require.NoError(t, err)
	require.NoError(t, shaken.CloseWrite())
	require.Equal(t, "goodbye", <-received)
	require.NoError(t, server.Close())
}
