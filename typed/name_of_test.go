package typed_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed"
)

func TestNameOfAgreesWithEncode(t *testing.T) {
	r := typed.NewRegistry[any](
		typed.JSON[Opened]("opened.v2", typed.FormerName[Opened]("opened")),
		typed.JSON[*Deposited]("deposited"),
	)
	for _, tt := range []struct {
		value any
		want  string
	}{
		{Opened{}, "opened.v2"},
		{&Deposited{}, "deposited"},
		{&Opened{}, ""},
		{Deposited{}, ""},
		{Withdrawn{}, ""},
		{typed.Raw{Type: "opened.v2"}, ""},
		{nil, ""},
	} {
		name, ok := r.NameOf(tt.value)
		require.Equal(t, tt.want, name, "%T", tt.value)
		require.Equal(t, r.Encode(tt.value)[0].Type, name, "%T", tt.value)
		require.Equal(t, tt.want != "", ok, "%T", tt.value)
	}
}

func TestTheNameOfARawEventIsItsType(t *testing.T) {
	name, ok := typed.NewRawRegistry().NameOf(typed.Raw{Type: "opened"})
	require.True(t, ok)
	require.Equal(t, "opened", name)

	_, ok = typed.NewRawRegistry().NameOf(typed.Raw{})
	require.False(t, ok)
}
