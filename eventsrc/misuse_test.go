package eventsrc_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// A mistake in the program shows when it starts, not with the first event.
func TestMistakesInAProgram(t *testing.T) {
	storage, snapshots := eventsrc.Memory(), eventsrc.MemorySnapshots()
	newStream := func() accountStream { return eventsrc.NewStream(storage, "account", accountEvents) }
	view := func(cfg accountConfig) func() {
		return func() { eventsrc.NewView(newStream(), cfg) }
	}
	category := func(name string) func() {
		return func() { eventsrc.NewStream(storage, name, accountEvents) }
	}
	keys := func(typed.Event[AccountEvent]) []string { return nil }
	for name, mistake := range map[string]func(){
		"no storage":                func() { eventsrc.NewStream(nil, "account", accountEvents) },
		"no registry":               func() { eventsrc.NewStream[AccountEvent](storage, "account", nil) },
		"no client":                 func() { eventsrc.On(nil) },
		"no client for snapshots":   func() { eventsrc.SnapshotsOn(nil) },
		"no category":               category(""),
		"a category with -":         category("my-account"),
		"a category of the server":  category("$account"),
		"no category for values":    func() { eventsrc.NewValues[int](storage, "") },
		"no Evolve":                 view(accountConfig{}),
		"a stream key without keys": view(accountConfig{Evolve: evolve, StreamKey: oneStream}),
		"keys without a stream key": view(accountConfig{Evolve: evolve, Keys: keys}),
		"a negative number":         view(accountConfig{Evolve: evolve, SnapshotEvery: -1}),
		"a negative cache":          view(accountConfig{Evolve: evolve, CacheSize: -1}),
		"a name with -":             view(accountConfig{Evolve: evolve, Snapshots: snapshots, Name: "a-b"}),
		"two views with one name": func() {
			stream := newStream()
			eventsrc.NewView(stream, accountConfig{Evolve: evolve, Snapshots: snapshots})
			eventsrc.NewView(stream, accountConfig{Evolve: evolve, Snapshots: snapshots})
		},
		"a value that JSON cannot store": func() {
			eventsrc.NewView(newStream(), eventsrc.ViewConfig[AccountEvent, func()]{
				Evolve: func(f func(), _ typed.Event[AccountEvent]) func() { return f }, Snapshots: snapshots, Name: "f",
			})
		},
	} {
		t.Run(name, func(t *testing.T) { require.Panics(t, mistake) })
	}
}
