package gate_test

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

func TestBytesThatWaitArriveUnlessTheyAreCut(t *testing.T) {
	for cut, want := range map[bool]string{false: "request reply", true: " "} {
		synctest.Test(t, func(t *testing.T) {
			g, network := gate.New(), memnet.New()
			l, err := g.Listen(network.Listen)("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			client, err := network.Dial(t.Context(), "tcp", l.Addr().String())
			require.NoError(t, err)
			server, err := l.Accept()
			require.NoError(t, err)

			g.Close()
			request, reply := make(chan string, 1), make(chan string, 1)
			read := func(from io.Reader, to chan<- string) {
				b := make([]byte, 10)
				n, _ := from.Read(b)
				to <- string(b[:n])
			}
			go read(server, request)
			go read(client, reply)
			go func() { _, _ = io.WriteString(client, "request") }()
			go func() { _, _ = io.WriteString(server, "reply") }()
			synctest.Wait()
			require.Zero(t, len(request)+len(reply))
			if cut {
				g.Cut()
			}
			g.Open()
			require.Equal(t, want, <-request+" "+<-reply)
		})
	}
}
