package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// isReformatted reports whether value could be the result of running original through a JSON formatter such as jq.
// Formatters may sort keys, write strings and numbers differently, and round numbers to float64.
func isReformatted(original, value []byte) bool {
	var trees [2]any
	for i, text := range [][]byte{original, value} {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		if !json.Valid(text) || d.Decode(&trees[i]) != nil {
			return false
		}
	}
	return sameTree(trees[0], trees[1])
}

func sameTree(original, value any) bool {
	switch a := original.(type) {
	case map[string]any:
		b, ok := value.(map[string]any)
		return ok && maps.EqualFunc(a, b, sameTree)
	case []any:
		b, ok := value.([]any)
		return ok && slices.EqualFunc(a, b, sameTree)
	case json.Number:
		b, ok := value.(json.Number)
		return ok && (a == b || sameNumber(a, b))
	}
	return original == value
}

// sameNumber reports whether a JSON number is unedited. It allows for formatters, which may rewrite 1.50 as 1.5 or
// round to a float64. It also compares the digits, because a user's edit can be too small to change the float64.
func sameNumber(original, value json.Number) bool {
	a, errA := original.Float64()
	b, errB := value.Float64()
	digits := significantDigits(string(value))
	return errA == nil && errB == nil && a == b &&
		(digits == significantDigits(string(original)) || digits == significantDigits(strconv.FormatFloat(a, 'e', -1, 64)))
}

func significantDigits(number string) string {
	mantissa, _, _ := strings.Cut(strings.ToLower(number), "e")
	return strings.Trim(strings.Replace(mantissa, ".", "", 1), "-0")
}
