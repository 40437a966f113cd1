// Package clients tests the embedded server with the official Go and Node.js clients. It also contains the code of
// docs/programs/test-server.md.
package clients
