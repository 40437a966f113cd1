package sockerr

import (
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/freeport"
)

func TestTheErrorsOfEachSystemAreRecognized(t *testing.T) {
	type kinds struct{ refused, reset, inUse bool }
	for cause, want := range map[error]kinds{
		syscall.ECONNREFUSED: {refused: true},
		syscall.Errno(10061): {refused: true},
		syscall.ECONNRESET:   {reset: true},
		syscall.Errno(10053): {reset: true},
		syscall.Errno(10054): {reset: true},
		syscall.EADDRINUSE:   {inUse: true},
		syscall.Errno(10048): {inUse: true},
		syscall.ETIMEDOUT:    {},
		io.EOF:               {},
	} {
		err := &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", cause)}
		require.Equal(t, want, kinds{IsRefused(err), IsReset(err), IsAddressInUse(err)}, cause)
	}
}

func TestTheErrorsOfRealSocketsAreRecognized(t *testing.T) {
	addr := freeport.Address(t)
	_, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	require.True(t, IsRefused(err), err)

	first, err := new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
	require.NoError(t, err)
	_, err = new(net.ListenConfig).Listen(t.Context(), "tcp", addr)
	require.True(t, IsAddressInUse(err), err)
	require.NoError(t, first.Close())
}
