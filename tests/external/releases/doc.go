// Package releases tests that instances of the last release and of this commit can share one read model in PostgreSQL. It builds
// the program in the directory instance from both, and so needs the history of the repository.
package releases
