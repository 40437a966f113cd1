package saga

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/listener"
)

// register adds the steps that no release has had to the roster, and repairs a roster that was copied.
func (s *Saga) register(ctx context.Context) error {
	if err := s.roster.loadOrigin(ctx); err != nil {
		return err
	}
	loaded, err := s.roster.load(ctx)
	if err != nil {
		return err
	}
	next, err := s.roster.translated(ctx, loaded)
	if err != nil {
		return err
	}

	end, err := s.server.lastOfLog(ctx)
	if err != nil {
		return err
	}

	for _, l := range s.usedLanes() {
		added := entry{Since: end.Checkpoint()}
		if len(loaded.Steps) == 0 {
			if added, err = s.inherit(ctx, l, added); err != nil {
				return err
			}
		}

		for _, st := range l.steps {
			if name, _ := next.find(st); !hasKey(next.Steps, name) {
				next.Origin = s.roster.origin
				next.Steps[name] = added
			}
		}
	}

	_, err = s.roster.replace(ctx, loaded, next)
	return err
}

// inherit returns the entry for the steps of a lane in the first roster. If the lane or the saga already has a
// checkpoint, as from a hand-written saga, the steps continue there. Otherwise they get the entry fresh.
func (s *Saga) inherit(ctx context.Context, l *lane, fresh entry) (entry, error) {
	for _, name := range []string{l.name, s.cfg.Name} {
		_, err := s.cfg.Store.Load(ctx, name)
		if !errors.Is(err, listener.ErrNoCheckpoint) {
			return entry{Listener: name}, err
		}
	}
	return fresh, nil
}

func hasKey[V any](m map[string]V, key string) bool {
	_, isPresent := m[key]
	return isPresent
}
