// Package clients tests the embedded server with the official clients for Go and Node. It has the tests of
// docs/how-to/official-clients.md.
package clients
