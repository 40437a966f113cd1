// Package addrtext keeps an address from appearing several times in the message of a connection error. The packages
// that add the address and those that remove it share these functions, so that the wording is defined in one place.
package addrtext

import "strings"

// Connect returns the prefix of an error about connecting to addr.
func Connect(addr string) string { return "connect to " + addr + ": " }

// TrimConnect returns a message without the prefix that Connect returns for addr.
func TrimConnect(message, addr string) string { return strings.TrimPrefix(message, Connect(addr)) }
