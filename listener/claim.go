package listener

import (
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// claims has the checkpoints that the running listeners of this process use.
var claims = struct {
	sync.Mutex
	users map[checkpointKey][]*settings.Settings
	keys  map[*settings.Settings][]checkpointKey
}{
	users: make(map[checkpointKey][]*settings.Settings),
	keys:  make(map[*settings.Settings][]checkpointKey),
}

type checkpointKey struct {
	// location tells stores apart. Check that it is comparable before using the key in a map, or that will panic.
	location any
	name     string
}

// claimCheckpoint keeps two listeners in this process from sharing a checkpoint by accident, because each would skip
// the events that the other has handled. A checkpoint is stored under the listener's name, which defaults to the
// stream's name. So it fails if a running listener has the same place and name, unless both were named explicitly.
//
// Run claims the checkpoint in Config.Store, and each load claims the one in the store behind any wrappers.
func claimCheckpoint(s *settings.Settings, place any, name string) error {
	if !reflect.ValueOf(place).Comparable() {
		return nil
	}

	claims.Lock()
	defer claims.Unlock()

	key := checkpointKey{place, name}
	conflicts := func(other *settings.Settings) bool {
		isByAccident := s.HasDefaultName || other.HasDefaultName
		return isByAccident && !areReplicas(s, other)
	}
	switch {
	case slices.Contains(claims.keys[s], key):
		return nil
	case slices.ContainsFunc(claims.users[key], conflicts):
		return fmt.Errorf("%w: another listener is running with the same checkpoint, because Name defaults to the stream; "+
			"give each read model its own Config.Name, or set the same one if they are replicas", eventstore.ErrArgument)
	}

	claims.users[key] = append(claims.users[key], s)
	claims.keys[s] = append(claims.keys[s], key)
	return nil
}

// areReplicas reports whether two listeners with the same checkpoint are meant to take turns. A lease alone does not
// show that: if they are two read models, the one that waits for it never gets an event.
func areReplicas(a, b *settings.Settings) bool {
	haveOwners := !a.HasDefaultOwner && !b.HasDefaultOwner && a.Owner != b.Owner
	areApart := a.Client != b.Client || haveOwners
	return a.HasLeases() && areApart
}

// releaseCheckpoints ends the claims of a listener.
func releaseCheckpoints(s *settings.Settings) {
	claims.Lock()
	defer claims.Unlock()

	for _, key := range claims.keys[s] {
		claims.users[key] = slices.DeleteFunc(claims.users[key], func(other *settings.Settings) bool { return other == s })
		if len(claims.users[key]) == 0 {
			delete(claims.users, key)
		}
	}
	delete(claims.keys, s)
}
