package sqlstorage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

// A feed would otherwise wait for ever at the event with such a key. The name is refused before the database is used.
func TestAKeyWithANULByteIsInvalid(t *testing.T) {
	_, err := new(Storage).ReadPage(t.Context(), "account-\x00", 0, 1)
	require.ErrorIs(t, err, engine.ErrInvalidKey)
}
