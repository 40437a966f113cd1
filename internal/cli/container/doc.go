// Package container translates the settings of the vendor's container image into flags of eventstore serve: the
// variables KURRENTDB_* and EVENTSTORE_*, the flags of the real server, and volumes on its data folders.
//
// settings.go lists each setting as supported, ignored or refused. docs/how-to/container.md has the same table for users.
package container
