package main

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// Assigned records which room now has a name. Room is empty if the name was released.
type Assigned struct{ Room string }

var nameEvents = typed.NewRegistry[Assigned](typed.JSON[Assigned]("name-assigned")).MetadataFromContext()

// names assigns unique names to rooms. Each name has its own stream, so optimistic concurrency prevents two processes
// from assigning it to different rooms.
type names struct {
	storage eventsrc.Storage
	rooms   *eventsrc.View[Assigned, string] // maps a name to a room ID
}

func newNames(storage eventsrc.Storage) *names {
	rooms := eventsrc.NewView(eventsrc.NewStream(storage, "name", nameEvents), eventsrc.ViewConfig[Assigned, string]{
		Evolve: func(_ string, e typed.Event[Assigned]) string { return e.Value.Room },
	})
	return &names{storage: storage, rooms: rooms}
}

var (
	errTaken   = errors.New("another room has this name")
	errUnknown = errors.New("no room has this name")
)

func (n *names) add(ctx context.Context, request, name string) error {
	_, err := n.rooms.Update(ctx, name, func(room string) ([]Assigned, error) {
		if room != "" {
			return nil, errTaken
		}
		return []Assigned{{Room: uuid.NewString()}}, nil
	}, eventsrc.RequestID(request))
	return err
}

// rename releases a room's old name and takes the new name atomically, so that the room always has exactly one name.
func (n *names) rename(ctx context.Context, request, from, to string) error {
	_, err := eventsrc.Transact(ctx, n.storage, func(tx *eventsrc.Tx) error {
		room, err := n.rooms.Read(tx, from)
		if err != nil {
			return err
		}
		other, err := n.rooms.Read(tx, to)
		switch {
		case err != nil:
			return err
		case room.Value == "":
			return errUnknown
		case other.Value != "":
			return errTaken
		}

		n.rooms.Emit(tx, from, Assigned{})
		n.rooms.Emit(tx, to, Assigned{Room: room.Value})
		return nil
	}, eventsrc.RequestID(request))
	return err
}

// find returns the ID of the room with the given name.
func (n *names) find(ctx context.Context, name string) (string, error) {
	room, err := n.rooms.Get(ctx, name)
	if err == nil && room.Value == "" {
		err = errUnknown
	}
	return room.Value, err
}
