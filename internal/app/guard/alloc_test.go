package guard

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type taggedLine struct {
	tags     []string
	discount *int64
}

func taggedLines(count int) []taggedLine {
	lines := make([]taggedLine, count)
	for i := range lines {
		lines[i] = taggedLine{[]string{"new"}, new(int64(i))}
	}
	return lines
}

func TestAllocCopy(t *testing.T) {
	const count = 1000
	var lines any = taggedLines(count)
	var tree *Layout

	allocs := testing.AllocsPerRun(5, func() { tree.Copy(lines) })
	require.Less(t, allocs, 2*count+10.0, "one for each slice and each pointer")
}
