package persistent

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTakenListKeepsTheNewestWindow(t *testing.T) {
	const windowSize = 3

	for _, test := range []struct {
		name    string
		added   int
		removed []int
		want    []int
	}{
		{"oldest first", 3, nil, []int{0, 1, 2}},
		{"beyond the window", 4, nil, []int{1, 2, 3}},
		{"removed", 3, []int{1}, []int{0, 2}},
		{"removed twice", 3, []int{1, 1}, []int{0, 2}},
		{"removed after its timeout", 4, []int{0}, []int{1, 2, 3}},
	} {
		t.Run(test.name, func(t *testing.T) {
			var l takenList
			all := make([]Message, test.added)
			for i := range all {
				all[i].Retries = i // identifies the message
				l.add(&all[i], windowSize)
			}
			for _, i := range test.removed {
				copied := all[i] // a program may answer a copy
				l.remove(&copied)
			}

			var got []int
			for m := l.messages.First(); m != nil; m = m.inTaken.Next() {
				got = append(got, m.Retries)
			}
			require.Equal(t, test.want, got)
			require.Equal(t, len(test.want), l.count)

			l.clear()
			require.Nil(t, l.messages.First())
		})
	}
}
