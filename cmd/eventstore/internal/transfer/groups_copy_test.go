package transfer

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

// The text of this test is a stored format, and never changes.
func TestTheKeysOfACopyRecord(t *testing.T) {
	const stored = `{"source":"11111111-1111-4111-9111-111111111111","starts":["start","end"],"firstParked":1,"lastParked":2,
		"lastParkedId":"22222222-2222-4222-9222-222222222222"}`
	var r copyRecord
	require.NoError(t, json.Unmarshal([]byte(stored), &r))
	again, err := json.Marshal(r)
	require.NoError(t, err)
	require.JSONEq(t, stored, string(again))
}
