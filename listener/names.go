package listener

import (
	"reflect"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

// running has the running listeners of this process whose stores have no leases, by the checkpoint that they use. Two
// read models with one checkpoint would each skip what the other has handled.
var running = struct {
	sync.Mutex
	at map[checkpointKey][]*settings
}{at: make(map[checkpointKey][]*settings)}

type checkpointKey struct {
	place any
	name  string
}

// checkpointKey returns false if leases keep listeners apart, or if the store cannot be compared with others.
func (s *settings) checkpointKey() (checkpointKey, bool) {
	_, hasLeases := s.cfg.Store.(Leaser)
	place := checkpoints.PlaceOf(s.cfg.Store)
	return checkpointKey{place, s.cfg.Name}, !hasLeases && reflect.ValueOf(place).Comparable()
}

// claimName refuses to share a checkpoint with a running listener, unless both have chosen its name.
func (s *settings) claimName() error {
	key, ok := s.checkpointKey()
	if !ok {
		return nil
	}
	running.Lock()
	defer running.Unlock()
	if slices.ContainsFunc(running.at[key], func(other *settings) bool { return s.hasDefaultName || other.hasDefaultName }) {
		return s.cfg.invalid("another listener is running with the same checkpoint, because Name defaults to the stream; " +
			"give each read model its own Config.Name")
	}
	running.at[key] = append(running.at[key], s)
	return nil
}

func (s *settings) releaseName() {
	key, ok := s.checkpointKey()
	if !ok {
		return
	}
	running.Lock()
	defer running.Unlock()
	running.at[key] = slices.DeleteFunc(running.at[key], func(other *settings) bool { return other == s })
	if len(running.at[key]) == 0 {
		delete(running.at, key)
	}
}
