package listener

import (
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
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

// claimName refuses to share a checkpoint with a running listener, unless both have chosen its name.
func (s *settings) claimName() (release func(), err error) {
	key := checkpointKey{checkpoints.PlaceOf(s.cfg.Store), s.cfg.Name}
	if s.hasLeases() || !reflect.ValueOf(key.place).Comparable() {
		return func() {}, nil
	}
	running.Lock()
	defer running.Unlock()
	if slices.ContainsFunc(running.at[key], func(other *settings) bool { return s.hasDefaultName || other.hasDefaultName }) {
		return nil, fmt.Errorf("%w: another listener is running with the same checkpoint, because Name defaults to the stream; "+
			"give each read model its own Config.Name", eventstore.ErrArgument)
	}
	running.at[key] = append(running.at[key], s)
	return func() {
		running.Lock()
		defer running.Unlock()
		running.at[key] = slices.DeleteFunc(running.at[key], func(other *settings) bool { return other == s })
		if len(running.at[key]) == 0 {
			delete(running.at, key)
		}
	}, nil
}
