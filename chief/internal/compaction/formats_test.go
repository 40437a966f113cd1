package compaction

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

// The text of this test is a stored format, and never changes.
func TestTheKeysOfTheProgress(t *testing.T) {
	const stored = `{"keep":1,"existing":true,"sides":{"accounts":3},"limits":{"at":"start"},
		"events":{"at":"after C:5/P:5","id":"after C:5/P:5,at C:5/P:5,0b1c2d3e-0000-4000-8000-00000000000a"}}`
	var p progress
	require.NoError(t, json.Unmarshal([]byte(stored), &p))
	again, err := json.Marshal(p)
	require.NoError(t, err)
	require.JSONEq(t, stored, string(again))
}
