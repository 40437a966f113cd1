// Package container translates the settings of the vendor's container image into flags of eventstore serve. These
// settings are the KURRENTDB_* and EVENTSTORE_* environment variables, the flags of the real server, and volumes
// mounted on its data directories.
//
// settings.go lists each setting as supported, ignored or rejected. docs/programs/container.md has the supported ones.
package container
