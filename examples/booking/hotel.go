package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/typed"
)

// hotel has the commands, and the work that runs in the background.
type hotel struct {
	client   *eventstore.Client
	names    *names
	rooms    *eventsrc.View[RoomEvent, Room]
	calendar *calendar
	sendMail func(guest, text string) error
	logger   *slog.Logger
}

func newHotel(ctx context.Context, client *eventstore.Client, db *sql.DB, sendMail func(guest, text string) error) (*hotel, error) {
	calendar, err := openCalendar(ctx, client, db)
	if err != nil {
		return nil, err
	}
	storage := eventsrc.On(client)
	rooms := eventsrc.NewView(eventsrc.NewStream(storage, "room", roomEvents), eventsrc.ViewConfig[RoomEvent, Room]{Evolve: evolveRoom})
	return &hotel{client: client, names: newNames(storage), rooms: rooms, calendar: calendar, sendMail: sendMail, logger: slog.Default()}, nil
}

// run does the background work until ctx ends, or a part of it fails.
func (h *hotel) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	parts := []func(context.Context) error{h.calendar.listener.Run, h.runMail, h.runReleases}
	results := make(chan error) // each part sends its result
	for _, part := range parts {
		go func() { results <- part(ctx) }()
	}
	var err error
	for range parts {
		err = errors.Join(err, <-results)
		cancel()
	}
	return err
}

// reserve and confirm store nothing more if they are called again with the same request, such as after a timeout.

func (h *hotel) reserve(ctx context.Context, request, name, night, guest string) error {
	if _, err := time.Parse(time.DateOnly, night); err != nil {
		return fmt.Errorf("the night must be a date such as 2027-03-01, got %q", night)
	}
	return h.change(ctx, request, name, func(room Room) ([]RoomEvent, error) { return room.reserve(night, guest, time.Now()) })
}

func (h *hotel) confirm(ctx context.Context, request, name, night, guest string) error {
	return h.change(ctx, request, name, func(room Room) ([]RoomEvent, error) { return room.confirm(night, guest, time.Now()) })
}

// change stores a decision about the room with this name, and waits until the calendar shows it.
func (h *hotel) change(ctx context.Context, request, name string, decide func(Room) ([]RoomEvent, error)) error {
	id, err := h.names.find(ctx, name)
	if err != nil {
		return err
	}
	after, err := h.rooms.Update(ctx, id, decide, eventsrc.RequestID(request))
	if err != nil {
		return err
	}
	return eventsrc.WaitFor(ctx, h.calendar.listener, after.Token())
}

// releaseInterval is how often runReleases looks into the calendar.
const releaseInterval = 5 * time.Second

// runReleases releases the reservations that have expired. It has no state of its own, so a restart loses nothing.
func (h *hotel) runReleases(ctx context.Context) error {
	ticker := time.NewTicker(releaseInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		if err := h.releaseExpired(ctx); err != nil && ctx.Err() == nil {
			h.logger.WarnContext(ctx, "cannot release reservations now", slog.Any("err", err))
		}
	}
}

func (h *hotel) releaseExpired(ctx context.Context) error {
	expired, err := h.calendar.expired(ctx, time.Now())
	for _, e := range expired {
		// The calendar can be behind, so the room decides.
		_, failure := h.rooms.Update(ctx, e.room, func(room Room) ([]RoomEvent, error) { return room.release(e.night, time.Now()), nil })
		err = errors.Join(err, failure)
	}
	return err
}

// runMail is a worker. All processes that run it share the events.
func (h *hotel) runMail(ctx context.Context) error {
	sub, err := persistent.CreateAndJoin(ctx, h.client, persistent.Config{Stream: "$ce-room", Group: "mail"}, persistent.DefaultSettings())
	if err != nil {
		if ctx.Err() != nil {
			return nil // the program ends
		}
		return err
	}
	defer sub.Close()
	return sub.RunEvents(ctx, 1, typed.Handler(roomEvents, h.notify))
}

// notify sends a mail for a confirmation. An event can come twice, so the room notes the mail. After a crash between the two
// steps, the guest gets it again.
func (h *hotel) notify(ctx context.Context, e typed.Event[RoomEvent]) error {
	confirmed, ok := e.Value.(Confirmed)
	if !ok {
		return nil
	}
	id := e.StreamKey()
	room, err := h.rooms.Get(ctx, id)
	if err != nil || room.Value[confirmed.Night].IsNotified {
		return err
	}
	if err := h.sendMail(confirmed.Guest, "your night of "+confirmed.Night+" is confirmed"); err != nil {
		return err
	}
	_, err = h.rooms.Update(ctx, id, func(Room) ([]RoomEvent, error) {
		return []RoomEvent{Notified{Night: confirmed.Night}}, nil
	}, eventsrc.RequestID(e.Event.ID.String()))
	return err
}
