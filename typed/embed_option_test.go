package typed_test

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"math/big"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/shapes"
	"github.com/goeventstore/eventstore/typed"
)

type (
	memberWithEmail struct {
		Member string
		Email  string `personal:"Member"`
	}
	plainContact  struct{ Email string }
	taggedContact struct {
		Email string `personal:"Member"`
	}

	// inlining has the fields of T, or keeps its unknown keys there.
	inlining[T any] struct {
		Member string
		Inner  T `json:",embed"`
	}
)

func TestANewFormatKeepsAPersonalTagBehindEmbed(t *testing.T) {
	type (
		withOptions struct {
			Contact plainContact `json:",omitzero,embed"`
		}
		withName struct {
			Contact plainContact `json:"contact,embed"`
		}
		otherName struct {
			Address string `json:"EMAIL,case:strict"`
		}
		shadowedInGo struct {
			Email int `json:"count" personal:"Member"`
			inlining[plainContact]
		}
	)
	for name, register := range map[string]func(){
		"a struct":          registerAfter[memberWithEmail, inlining[plainContact]],
		"a pointer":         registerAfter[memberWithEmail, *inlining[*plainContact]],
		"two levels":        registerAfter[memberWithEmail, inlining[inlining[plainContact]]],
		"other options":     registerAfter[memberWithEmail, withOptions],
		"a name":            registerAfter[memberWithEmail, withName],
		"the same key":      registerAfter[memberWithEmail, inlining[otherName]],
		"shadowed in Go":    registerAfter[memberWithEmail, shadowedInGo],
		"in the old format": registerAfter[inlining[taggedContact], plainContact],
	} {
		t.Run(name, func(t *testing.T) {
			defer func() { require.Contains(t, recover(), "would now be stored in plaintext") }()
			register()
		})
	}
}

func TestAFieldWithTheNameOfAPersonalOneNeedsNoTag(t *testing.T) {
	type (
		shop struct {
			Email string `json:"shop"`
		}
		both struct {
			memberWithEmail
			Shop shop `json:",embed"`
		}
	)
	require.NotPanics(t, func() {
		registerAfter[memberWithEmail, both]()
		registerAfter[both, both]()
		registerAfter[both, shop]()
	})
}

func TestAPersonalFieldBehindEmbedIsEncrypted(t *testing.T) {
	type personInside struct {
		Account memberWithEmail `json:",embed"`
		Phone   string          `personal:"Member"`
	}
	requireEncrypted(t, inlining[taggedContact]{"7", taggedContact{shapes.Secret}})
	requireEncrypted(t, inlining[*taggedContact]{"7", &taggedContact{shapes.Secret}})
	requireEncrypted(t, inlining[*taggedContact]{Member: "7"})
	requireEncrypted(t, personInside{memberWithEmail{"7", shapes.Secret}, shapes.Secret})

	type mistyped struct {
		Account memberWithEmail `json:",embed"`
		Phone   string          `Personal:"Member"`
	}
	type nested struct {
		Member  string
		Contact taggedContact `json:"contact,embed"`
	}
	require.Panics(t, func() { typed.JSON[mistyped]("e") })
	require.Panics(t, func() { typed.JSON[nested]("e") })
	require.Panics(t, func() { typed.JSON[inlining[map[string]taggedContact]]("e") })
}

func requireEncrypted[T any](t *testing.T, v T) {
	t.Helper()
	e, back := roundTrip(t, v)
	require.NotContains(t, string(e.Data), shapes.Secret)
	require.Equal(t, v, back)
}

// decodesItself passes its keys to its fields.
type decodesItself inlining[map[string]any]

func (d *decodesItself) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	return json.UnmarshalDecode(in, (*inlining[map[string]any])(d))
}

func TestUnknownKeysReceiveNoDecryptedValue(t *testing.T) {
	type (
		newer struct {
			Member, Plan string
			Email        string `personal:"Member"`
		}
		rest      = map[string]string
		otherCase struct {
			Email string `json:"email,case:strict" personal:"Member"`
			inlining[rest]
		}
	)
	keys := typed.MemoryKeys()
	stored := resolved(registryOf[newer]().Personal(keys).Encode(newer{"7", "gold", shapes.Secret})[0])
	upcaster := typed.Formerly("e", func(old inlining[rest]) (rest, error) { return old.Inner, nil })

	for name, reader := range map[string]typed.Type{
		"a map":            typed.JSON[inlining[rest]]("e"),
		"pointers":         typed.JSON[*inlining[*map[string]any]]("e"),
		"a jsontext.Value": typed.JSON[inlining[jsontext.Value]]("e"),
		"two levels":       typed.JSON[inlining[inlining[rest]]]("e"),
		"case:strict":      typed.JSON[otherCase]("e"),
		"a method":         typed.JSON[decodesItself]("e"),
		"a former name":    typed.JSON("e.v2", typed.FormerName[inlining[rest]]("e")),
		"an upcaster":      typed.JSON("e.v2", upcaster),
	} {
		t.Run(name, func(t *testing.T) {
			events := typed.NewRegistry[any](reader).Personal(keys)
			read, err := events.Decode(stored)
			require.NoError(t, err)
			require.False(t, read.Erased)

			again := events.Encode(read.Value)[0]
			require.NoError(t, again.Err())
			require.Contains(t, string(again.Data), `"Plan":"gold"`)
			require.NotContains(t, string(again.Data), shapes.Secret)
		})
	}
}

func TestAFieldBesideUnknownKeysIsDecrypted(t *testing.T) {
	type reader struct {
		Address string `json:"EMAIL" personal:"Member"`
		inlining[map[string]string]
	}
	keys := typed.MemoryKeys()
	stored := registryOf[memberWithEmail]().Personal(keys).Encode(memberWithEmail{"7", shapes.Secret})[0]

	read, err := registryOf[reader]().Personal(keys).Decode(resolved(stored))
	require.NoError(t, err)
	require.Equal(t, reader{shapes.Secret, inlining[map[string]string]{Member: "7"}}, read.Value)
}

func TestAPersonalKeyAmongUnknownKeysIsRefused(t *testing.T) {
	type next = inlining[map[string]string]
	events := typed.NewRegistry[next](typed.JSON("e.v2", typed.Formerly("e", func(memberWithEmail) (next, error) { return next{}, nil })))
	require.NoError(t, events.Encode(next{"7", map[string]string{"Plan": "gold"}})[0].Err())

	type current struct {
		memberWithEmail
		Rest jsontext.Value `json:",embed"`
	}
	for _, err := range []error{
		events.Encode(next{"7", map[string]string{"Email": shapes.Secret}})[0].Err(),
		encodeError(current{memberWithEmail{Member: "7"}, jsontext.Value(`{"a":1,"email":"` + shapes.Secret + `"}`)}),
	} {
		require.ErrorContains(t, err, "would be stored in plaintext from the field with the option embed")
		require.NotContains(t, err.Error(), shapes.Secret)
	}
}

func TestReplaceKeepsASecretWhoseKeyHasAnotherCase(t *testing.T) {
	type renamed struct {
		Member string
		Email  string `json:"EMAIL" personal:"Member"`
	}
	keys := typed.MemoryKeys()
	stored := registryOf[memberWithEmail]().Personal(keys).EventForTest("s", memberWithEmail{"7", shapes.Secret})

	events := registryOf[renamed]().Personal(keys).Replace("s", stored.Event.ID, renamed{Member: "8"})
	read, err := events.Decode(stored.ResolvedEvent)
	require.NoError(t, err)
	require.Equal(t, renamed{"8", shapes.Secret}, read.Value)
}

// JSON does not call the methods of a struct that it inlines.
func TestAnInlinedStructWithMethodsIsNotLost(t *testing.T) {
	require.ErrorContains(t, encodeError(inlining[*big.Float]{"7", big.NewFloat(1.5)}), "would not be read back from JSON")

	type only struct {
		Amount *big.Int `json:",embed"`
	}
	plain := eventstore.JSONEvent("e", only{big.NewInt(5)})
	require.ErrorContains(t, plain.Err(), "would not be read back from JSON")
}
