package main

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// Named says that a room has a new name. From is empty for a new room.
type Named struct{ Room, From, To string }

var nameEvents = typed.NewRegistry[Named](typed.JSON[Named]("room-named")).MetadataFromContext()

// namesKey is the key of the one stream that has all names. An event is stored only after the last one that the program has
// seen. So two processes cannot give the same name to two rooms.
const namesKey = "rooms"

// names gives unique names to rooms.
type names struct {
	stream *eventsrc.Stream[Named]
	rooms  *eventsrc.View[Named, string] // the id of the room with each name
}

func newNames(storage eventsrc.Storage) *names {
	stream := eventsrc.NewStream(storage, "names", nameEvents)
	return &names{stream: stream, rooms: eventsrc.NewView(stream, eventsrc.ViewConfig[Named, string]{
		StreamKey: func(string) string { return namesKey },
		Keys: func(e typed.Event[Named]) []string {
			if e.Value.From == "" {
				return []string{e.Value.To}
			}
			return []string{e.Value.From, e.Value.To}
		},
		EvolveState: func(name string, s eventsrc.State[string], e typed.Event[Named]) eventsrc.State[string] {
			if name == e.Value.To {
				return s.With(e.Value.Room)
			}
			return s.Delete()
		},
	})}
}

var (
	errTaken   = errors.New("another room has this name")
	errUnknown = errors.New("no room has this name")
)

func isFree(room string) error {
	if room != "" {
		return errTaken
	}
	return nil
}

func (n *names) add(ctx context.Context, request, name string) error {
	added := Named{Room: uuid.NewString(), To: name}
	_, err := n.stream.Save(ctx, namesKey, n.rooms.If(name, isFree, added).With(eventsrc.RequestID(request)))
	return err
}

func (n *names) rename(ctx context.Context, request, from, to string) error {
	_, err := n.stream.Save(ctx, namesKey,
		n.rooms.If(to, isFree),
		n.rooms.Decide(from, func(room eventsrc.State[string]) ([]Named, error) {
			if !room.Exists() {
				return nil, errUnknown
			}
			return []Named{{Room: room.Value, From: from, To: to}}, nil
		}).With(eventsrc.RequestID(request)),
	)
	return err
}

// find returns the id of a room.
func (n *names) find(ctx context.Context, name string) (string, error) {
	room, err := n.rooms.Get(ctx, name)
	if err == nil && !room.Exists() {
		err = errUnknown
	}
	return room.Value, err
}
