// Package aggregates_test has the code of reference/eventsrc.md, and the first steps of how-to/change-an-application.md.
package aggregates_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/formattest"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Opened       struct{ Owner string }
	Deposited    struct{ Cents int64 }
	Withdrawn    struct{ Cents int64 }
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

var accountEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"),
	typed.JSON[Deposited]("money-deposited"),
	typed.JSON[Withdrawn]("money-withdrawn"),
)

func TestFormats(t *testing.T) {
	accountEvents.CheckFormats(t, "testdata/events.txt")
}

func TestThePageShowsTheFirstRunOfTheFormatTest(t *testing.T) {
	page, err := os.ReadFile("../../how-to/change-an-application.md")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "events.txt")

	printed := strings.TrimPrefix(formattest.Failure(accountEvents, file), file)
	require.NotEmpty(t, printed)
	require.Contains(t, string(page), "testdata/events.txt"+strings.ReplaceAll(printed, "\n", "\n        "))
}

func TestAHandlerGetsValues(t *testing.T) {
	balances := map[string]int64{}
	handler := typed.Handler(accountEvents, func(_ context.Context, e typed.Event[AccountEvent]) error {
		if deposited, ok := e.Value.(Deposited); ok {
			balances[e.StreamKey()] += deposited.Cents
		}
		return nil
	})

	require.NoError(t, handler(t.Context(), accountEvents.EventForTest("account-7", Deposited{Cents: 500}).ResolvedEvent))
	require.Equal(t, map[string]int64{"7": 500}, balances)
}

func TestMetadataIsReadBack(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t).Client(t)
	_, err := client.Append(ctx, "account-7", eventstore.NoStream, accountEvents.Encode(Opened{}).With("user", "ann"))
	require.NoError(t, err)
	stored, err := client.LastEvent(ctx, "account-7")
	require.NoError(t, err)
	e, err := accountEvents.Decode(stored)
	require.NoError(t, err)

	var user string
	found, err := typed.Metadata(e.ResolvedEvent, "user", &user)
	require.NoError(t, err)
	require.True(t, found)
	require.Equal(t, "ann", user)
}
