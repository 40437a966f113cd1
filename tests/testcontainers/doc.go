// Package testcontainers has the Testcontainers code of docs/how-to/test-in-docker.md. Its test needs a Docker engine,
// and fails without one. CI only compiles and lints it.
package testcontainers
