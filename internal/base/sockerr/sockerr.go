// Package sockerr recognizes the errors of sockets on every system.
//
// On Windows, constants such as syscall.ECONNREFUSED are values that Go has invented, and a real socket never returns
// them. A network in memory does, so each function accepts both.
package sockerr

import (
	"errors"
	"syscall"
)

// The Windows socket error codes, which no other system uses. Package syscall lacks some of them, and importing
// golang.org/x/sys would add a dependency to every program that uses the client.
const (
	windowsAddressInUse = syscall.Errno(10048) // WSAEADDRINUSE
	windowsAborted      = syscall.Errno(10053) // WSAECONNABORTED
	windowsReset        = syscall.Errno(10054) // WSAECONNRESET
	windowsRefused      = syscall.Errno(10061) // WSAECONNREFUSED
)

// IsRefused reports whether nothing listens at the address that was dialed.
func IsRefused(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, windowsRefused)
}

// IsReset reports whether the peer has reset the connection. Windows calls the connection aborted if the reset answers
// data that was sent after the peer had closed.
func IsReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, windowsReset) || errors.Is(err, windowsAborted)
}

// IsAddressInUse reports whether another socket already listens at the address.
func IsAddressInUse(err error) bool {
	return errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, windowsAddressInUse)
}
