// Package nameid derives the ID of an event from a name, so that a repeated write is recognized.
package nameid

import (
	"crypto/fips140"

	"github.com/google/uuid"
)

// New returns the UUID of version 5 for a name. It also works with GODEBUG=fips140=only, where uuid.NewSHA1 panics.
//
// SHA-1 protects nothing here, and these IDs are stored, so they cannot change to another hash.
func New(space uuid.UUID, name []byte) (id uuid.UUID) {
	fips140.WithoutEnforcement(func() { id = uuid.NewSHA1(space, name) })
	return id
}
