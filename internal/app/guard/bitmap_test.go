package guard

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
)

func TestABitmapFindsExactlyTheOverlapsOfWords(t *testing.T) {
	words := make([]uint64, 3*cellsPerPage*bitsPerCell)
	elem := planOf(reflect.TypeFor[uint64]())

	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var seen bitmap
		isSeen := make([]bool, len(words))

		for range 50 {
			first := r.IntN(len(words))
			count := min(1+r.IntN(1<<r.IntN(13)), len(words)-first)
			part := isSeen[first : first+count]

			require.Equal(t, slices.Contains(part, true), seen.add(block{unsafe.Pointer(&words[first]), elem, count}), "seed %d", seed)
			for i := range part {
				part[i] = true
			}
		}
	}
}

func TestASurveyOfATreeNeedsNoMarks(t *testing.T) {
	var s survey
	sentinel := new(int64(1))
	for _, side := range []marks{inValue, inTwin} {
		s.add(planOf(reflect.TypeFor[*int64]()), unsafe.Pointer(&sentinel), side)
	}

	lines := taggedLines(1000)
	for i := range lines {
		lines[i].discount = sentinel
		s.add(planOf(reflect.TypeFor[taggedLine]()), unsafe.Pointer(&lines[i]), inValue)
	}

	require.Len(t, s.marks, 1)
	require.Equal(t, len(lines), s.apartLeaves)
}
