// The second release of how-to/change-a-read-model.md is in a package of its own, because it declares the same names.
package hotel_test

import (
	"context"
	"testing"

	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/tests/external/recipes/hotel"
	"github.com/goeventstore/eventstore/typed"
)

type Released = hotel.Released

var (
	roomEvents  = hotel.RoomEvents
	onReserved  = hotel.OnReserved
	onConfirmed = hotel.OnConfirmed
	onReleased  = hotel.OnReleased
)

const calendarTables = `
	CREATE TABLE nights (room text, night text, guest text, confirmed boolean, PRIMARY KEY (room, night));
	CREATE TABLE releases (room text, night text)`

var calendarModel = pgxstore.NewModel("calendar", 1, calendarTables).From(roomEvents, "room").
	On(onReserved).On(onConfirmed).On(onReleased).On(recordRelease)

func recordRelease(_ context.Context, tx *pgxstore.Tx, e typed.Event[Released]) error {
	tx.Queue("INSERT INTO releases VALUES ($1, $2)", e.StreamKey(), e.Value.Night)
	return nil
}

func TestANewTableGetsTheEarlierEvents(t *testing.T) {
	hotel.RequireSecondRelease(t, calendarModel)
}
