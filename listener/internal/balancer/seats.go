package balancer

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// Each running instance has a seat: the first vacant one of the checkpoints NAME/instance-0, NAME/instance-1 and so on. It rewrites its
// seat in place of renewing a lease, and reads the others. A seat that stops changing is vacant. Seats only decide who asks for the
// lease of a partition, so two instances that take the same one do no harm, and one of them moves on after its next read.

type seat checkpoints.Seat

// hasExpired reports whether a seat that has not changed since a time counts as vacant.
func (s *seat) hasExpired(since time.Time) bool {
	return time.Since(since).Milliseconds() > s.TTL-s.TTL/5
}

// seats reads and writes the seats for one call of Run. With a store that has no leases, there is only the own seat, in memory.
type seats struct {
	cfg     *settings.Settings
	own     seat // as it was last written
	index   int  // of the own seat in all
	written time.Time
	all     []seenSeat
}

type seenSeat struct {
	seat
	stored eventstore.Checkpoint
	since  time.Time // when this instance first read that checkpoint
}

func newSeats(cfg *settings.Settings) *seats {
	id := uuid.NewString()
	if cfg.ReclaimLease { // a new process continues in the seat of the old one
		id = cfg.Owner
	}
	sum := sha256.Sum256([]byte(id))
	return &seats{cfg: cfg, own: seat{ID: fmt.Sprintf("%x", sum[:8]), TTL: cfg.LeaseTTL.Milliseconds(), IsStarting: cfg.OnInit != nil}}
}

func (s *seats) name(index int) string { return fmt.Sprintf("%s/instance-%d", s.cfg.Name, index) }

// read reads all seats, makes those of dead instances vacant, and chooses the own one.
func (s *seats) read(ctx context.Context) error {
	var all []seenSeat
	for index := 0; s.cfg.HasLeases(); index++ {
		stored, err := s.cfg.Store.Load(ctx, s.name(index))
		if errors.Is(err, errkind.ErrNoCheckpoint) {
			break
		}
		if err == nil {
			all = append(all, s.see(index, stored))
			err = s.vacateIfDead(ctx, index, &all[index])
		}
		if err != nil {
			return fmt.Errorf("look for other instances: %w", err)
		}
	}
	s.all = all
	s.index = slices.IndexFunc(s.all, func(other seenSeat) bool { return other.ID == s.own.ID })
	if s.index >= 0 {
		s.own = s.all[s.index].seat
		return nil
	}
	s.all, s.written = append(s.all, seenSeat{}), time.Time{}
	s.index = slices.IndexFunc(s.all, func(other seenSeat) bool { return other.ID == "" })
	s.all[s.index].seat = s.own
	return nil
}

func (s *seats) see(index int, stored eventstore.Checkpoint) seenSeat {
	seen := seenSeat{stored: stored, since: time.Now()}
	if index < len(s.all) && s.all[index].stored == stored {
		seen.since = s.all[index].since
	}
	seen.seat = seat(checkpoints.DecodeSeat(stored))
	return seen
}

// vacateIfDead stores that a seat is vacant, so that an instance that starts later does not have to find out again.
func (s *seats) vacateIfDead(ctx context.Context, index int, seen *seenSeat) error {
	isDead := seen.ID != "" && seen.ID != s.own.ID && seen.hasExpired(seen.since)
	if !isDead {
		return nil
	}
	seen.seat = seat{}
	return s.save(ctx, index, seen.stored, &seen.seat)
}

// restartClocks is called after a failure, which may have kept the others from writing too.
func (s *seats) restartClocks() {
	for i := range s.all {
		s.all[i].since = time.Now()
	}
}

func (s *seats) save(ctx context.Context, index int, before eventstore.Checkpoint, next *seat) error {
	if !s.cfg.HasLeases() {
		return nil
	}
	return s.cfg.Store.Save(ctx, s.name(index), s.encode(before, next))
}

func (*seats) encode(before eventstore.Checkpoint, next *seat) eventstore.Checkpoint {
	return (*checkpoints.Seat)(next).Encode(ordering.NextNumber(before) + 1)
}

// write replaces the own seat if it has changed, and otherwise a little less often than a lease is renewed.
func (s *seats) write(ctx context.Context, next *seat) (hasChanged bool, _ error) {
	s.own.Handled = next.Handled
	hasChanged = !reflect.DeepEqual(&s.own, next)
	if !hasChanged && time.Since(s.written) < 2*s.cfg.LeaseTTL/5 {
		return false, nil
	}
	began := time.Now()
	err := s.save(ctx, s.index, s.all[s.index].stored, next)
	if err != nil {
		return false, fmt.Errorf("tell the other instances about this one: %w", err)
	}
	s.own, s.written = *next, began
	s.all[s.index].stored = s.encode(s.all[s.index].stored, next) // the next step may not read it
	return hasChanged, nil
}

// leave makes the own seat vacant, also if ctx has ended. If that fails, another instance does it later.
func (s *seats) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timing.LastSave)
	defer cancel()
	if !s.own.hasExpired(s.written) { // otherwise another instance may have it by now
		_ = s.save(ctx, s.index, s.all[s.index].stored, new(seat))
	}
}

// taken returns the seats of the instances that can run partitions, and the index of the own one among them or -1.
func (s *seats) taken() (list []seat, own int) {
	for i := range s.all {
		if s.all[i].ID != "" && !s.all[i].IsStarting {
			list = append(list, s.all[i].seat)
		}
	}
	return list, slices.IndexFunc(list, func(other seat) bool { return other.ID == s.own.ID })
}

// others reports whether another instance matches.
func (s *seats) others(match func(*seat) bool) bool {
	return slices.ContainsFunc(s.all, func(other seenSeat) bool { return other.ID != "" && other.ID != s.own.ID && match(&other.seat) })
}

// isElsewhere reports whether another instance claims a partition, or has not given it up yet.
func (s *seats) isElsewhere(partition int) bool {
	return s.others(func(other *seat) bool { return slices.Contains(other.Partitions, partition) })
}

// share returns the partitions that this instance should have.
func (s *seats) share() []int {
	list, own := s.taken()
	if own < 0 {
		return nil
	}
	claims := make([][]int, len(list))
	for i := range list {
		offers := list[(i+len(list)-1)%len(list)].Offers
		claims[i] = slices.Concat(offers, slices.DeleteFunc(slices.Clone(list[i].Partitions), func(p int) bool { return slices.Contains(offers, p) }))
	}
	return shares.Plan(s.cfg.Partitions, claims)[own]
}
