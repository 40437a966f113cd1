package projections

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheStoredPositionOfAProjection(t *testing.T) {
	var b bookmark
	require.NoError(t, json.Unmarshal([]byte(`{"behind":true,"epoch":-1,"commit":700,"prepare":701}`), &b))
	require.Equal(t, bookmark{Behind: true, Epoch: -1, Commit: 700, Prepare: 701}, b)
	require.Equal(t, "$projections-$by_category-position $ProjectionPosition", positionStream(byCategory)+" "+typePosition)
}
