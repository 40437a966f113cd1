package typed_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed"
)

func TestANewFormatKeepsThePersonalTagsOfTheOld(t *testing.T) {
	type (
		old struct {
			Customer string
			Email    string `personal:"Customer"`
		}
		forgetful struct{ Customer, Email string }
		sameKey   struct {
			Address string `json:"email"`
		}
		tagged struct {
			Customer string
			Email    string `json:"address" personal:"Customer"`
		}
		omitted struct {
			Email string `json:"-"`
		}
	)

	require.PanicsWithValue(t, `typed: event type "joined.v2": the field Email is tagged personal in "joined", but would now be `+
		`stored in plaintext: tag it too, or remove the tag from the old type if the field is not personal`,
		func() { registerAfter[old, forgetful]() })
	require.Panics(t, func() { registerAfter[old, *sameKey]() })
	require.NotPanics(t, func() {
		registerAfter[old, tagged]()
		registerAfter[old, omitted]()
		registerAfter[old, string]()
		registerAfter[forgetful, tagged]()
	})
}

func registerAfter[Old, T any]() {
	typed.JSON("joined.v2", typed.Formerly("joined", func(Old) (v T, _ error) { return v, nil }))
}
