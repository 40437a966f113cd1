package changes_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/formattest"
	"github.com/goeventstore/eventstore/typed"
)

// Both releases call their event Paid, so each declares its types in a function.

func writesDollars() (events *typed.Registry[any], paid any) {
	type Paid struct{ Dollars float64 } // the application still uses and writes this format
	type paidV2 struct{ Cents int64 }   // the next release will write this format

	orderEvents := typed.NewRegistry[any](
		typed.JSON("paid", typed.Formerly("paid.v2", func(next paidV2) (Paid, error) {
			return Paid{Dollars: float64(next.Cents) / 100}, nil
		})),
	)
	return orderEvents, Paid{Dollars: 1.15}
}

func writesCents() (events *typed.Registry[any], paid any) {
	type Paid struct{ Cents int64 }       // the application uses and writes this format
	type paidV1 struct{ Dollars float64 } // the old events have this format

	orderEvents := typed.NewRegistry[any](
		typed.JSON("paid.v2", typed.Formerly("paid", func(old paidV1) (Paid, error) {
			return Paid{Cents: int64(math.Round(old.Dollars * 100))}, nil
		})),
	)
	return orderEvents, Paid{Cents: 115}
}

func TestEachReleaseReadsWhatTheOtherWrites(t *testing.T) {
	older, dollars := writesDollars()
	newer, cents := writesCents()

	e, err := newer.Decode(older.EventForTest("order-7", dollars).ResolvedEvent)
	require.NoError(t, err)
	require.Equal(t, cents, e.Value)
	require.Equal(t, "paid", e.Event.Type)

	e, err = older.Decode(newer.EventForTest("order-7", cents).ResolvedEvent)
	require.NoError(t, err)
	require.Equal(t, dollars, e.Value)

	newer.CheckFormats(t, formattest.Release(t, older))
}
