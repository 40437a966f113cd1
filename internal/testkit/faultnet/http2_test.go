package faultnet

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFramesOfHTTP2AreFound(t *testing.T) {
	const settings, data = "\x00\x00\x06\x04\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x64", "\x00\x00\x02\x00\x00\x00\x00\x00\x01hi"
	for stream, want := range map[string][]int64{preface + settings + data: {24, 39, 50}, settings + data: {15, 26}} {
		var ends []int64
		for f, b := newFinder(), []byte(stream); len(b) > 0; {
			if b = b[f.step(b, unreachable):]; f.atBoundary() {
				ends = append(ends, f.offset)
			}
		}
		require.Equal(t, want, ends)
	}
}
