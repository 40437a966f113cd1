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

// Each running instance has a membership record: the first vacant one of the checkpoints NAME/instance-0,
// NAME/instance-1 and so on. It rewrites its record as a heartbeat, and reads the others. A record that stops changing
// is vacant. The records only decide who asks for the lease of a partition, so two instances that take the same record
// do no harm, and one of them moves on after its next read.

// seat is the membership record of one instance, in which it tells the others which partitions it claims.
type seat checkpoints.Seat

// hasExpired reports whether a membership record that has not changed since the given time counts as vacant.
func (s *seat) hasExpired(since time.Time) bool {
	return time.Since(since).Milliseconds() > s.TTL-s.TTL/5
}

// seats reads and writes the membership records of a listener's instances, for one call of Run. With a store that has
// no leases, there is only this instance's record, in memory.
type seats struct {
	cfg     *settings.Settings
	own     seat // this instance's record, as it was last written
	index   int  // the index of own in all
	written time.Time
	all     []seenSeat
}

// seenSeat is a membership record as this instance has read it.
type seenSeat struct {
	seat
	stored eventstore.Checkpoint
	since  time.Time // when this instance first read the current value of stored
}

func newSeats(cfg *settings.Settings) *seats {
	id := uuid.NewString()
	if cfg.ReclaimLease { // a restarted process takes over the record of its predecessor
		id = cfg.Owner
	}
	sum := sha256.Sum256([]byte(id))
	return &seats{cfg: cfg, own: seat{ID: fmt.Sprintf("%x", sum[:8]), TTL: cfg.LeaseTTL.Milliseconds(), IsStarting: cfg.OnInit != nil}}
}

func (s *seats) name(index int) string { return fmt.Sprintf("%s/instance-%d", s.cfg.Name, index) }

// read loads all membership records, vacates the records of dead instances, and finds this instance's record. If it has
// none, it takes the first vacant record.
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

// see decodes a membership record that was just loaded, and tracks since when it has been unchanged.
func (s *seats) see(index int, stored eventstore.Checkpoint) seenSeat {
	seen := seenSeat{stored: stored, since: time.Now()}
	if index < len(s.all) && s.all[index].stored == stored {
		seen.since = s.all[index].since
	}
	seen.seat = seat(checkpoints.DecodeSeat(stored))
	return seen
}

// vacateIfDead clears the membership record of another instance in the store if it has expired, so that an instance
// that starts later does not have to wait for the expiry again.
func (s *seats) vacateIfDead(ctx context.Context, index int, seen *seenSeat) error {
	isDead := seen.ID != "" && seen.ID != s.own.ID && seen.hasExpired(seen.since)
	if !isDead {
		return nil
	}
	seen.seat = seat{}
	return s.save(ctx, index, seen.stored, &seen.seat)
}

// restartClocks gives every membership record its full time to expire again. It is called after a failure of the store,
// which may have kept the other instances from writing too.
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

// write saves this instance's membership record if it has changed. An unchanged record is saved as a heartbeat, a
// little less often than a lease is renewed.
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

// leave vacates this instance's membership record, even if ctx is done. If that fails, another instance does it later.
func (s *seats) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timing.LastSave)
	defer cancel()
	if !s.own.hasExpired(s.written) { // otherwise another instance may have taken the record by now
		_ = s.save(ctx, s.index, s.all[s.index].stored, new(seat))
	}
}

// taken returns the membership records of the instances that can run partitions, and the index of this instance among
// them, or -1.
func (s *seats) taken() (list []seat, own int) {
	for i := range s.all {
		if s.all[i].ID != "" && !s.all[i].IsStarting {
			list = append(list, s.all[i].seat)
		}
	}
	return list, slices.IndexFunc(list, func(other seat) bool { return other.ID == s.own.ID })
}

// others reports whether match is true for the membership record of any other instance.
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

	// Each instance first claims the stuck partitions that the previous instance in the list offers.
	claims := make([][]int, len(list))
	for i := range list {
		offers := list[(i+len(list)-1)%len(list)].Offers
		claims[i] = slices.Concat(offers, slices.DeleteFunc(slices.Clone(list[i].Partitions), func(p int) bool { return slices.Contains(offers, p) }))
	}
	return shares.Plan(s.cfg.Partitions, claims)[own]
}
