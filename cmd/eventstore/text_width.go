package main

import (
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// textWidth returns how many terminal columns text occupies.
func textWidth(text string) (columns int) {
	for _, r := range text {
		columns += runeWidth(r)
	}
	return columns
}

// runeWidth returns how many terminal columns r occupies.
func runeWidth(r rune) int {
	if r < utf8.RuneSelf {
		return 1
	}

	switch kind := width.LookupRune(r).Kind(); {
	case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		return 0
	case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
		return 2
	}
	return 1
}
