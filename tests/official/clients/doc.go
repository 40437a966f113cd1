// Package clients tests the embedded server with the official Go and Node.js clients. It also contains the code of
// docs/how-to/test-server.md.
package clients
