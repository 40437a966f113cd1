package eventsrc

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/erasure"
)

// This file describes the snapshots and epochs of a stream to engine.Judge, and offers them in the order of its
// verdicts.

// candidate is a snapshot or an epoch, and what is known about it.
type candidate struct {
	engine.Candidate
	snapshot Snapshot
}

// storedEntries yields the states of the snapshots and epochs that end at event until or before it, and that may be
// used for a purpose, the best first. After an error, it goes on with the next.
func (v *viewCore) storedEntries(ctx context.Context, streamKey string, until int64, purpose engine.Purpose) iter.Seq2[*entry, error] {
	return func(yield func(*entry, error) bool) {
		var later []candidate
		for c, err := range v.candidates(ctx, streamKey, purpose) {
			verdict := engine.Refused
			if err == nil && c.snapshot.Sequence <= until {
				verdict, err = v.judge(ctx, streamKey, &c, purpose)
			}

			switch {
			case err != nil:
				if !yield(nil, err) {
					return
				}
			case verdict == engine.Usable:
				if !yield(v.entryOf(streamKey, c)) {
					return
				}
			case verdict != engine.Refused:
				later = append(later, c)
			}
		}

		slices.SortStableFunc(later, func(a, b candidate) int {
			return cmp.Compare(engine.Judge(a.Candidate, purpose), engine.Judge(b.Candidate, purpose))
		})
		for _, c := range later {
			if !yield(v.entryOf(streamKey, c)) {
				return
			}
		}
	}
}

// candidates yields the snapshots of a stream and then its epochs, each newest first.
func (v *viewCore) candidates(ctx context.Context, streamKey string, purpose engine.Purpose) iter.Seq2[candidate, error] {
	return func(yield func(candidate, error) bool) {
		if v.cfg.Snapshots == nil {
			return
		}

		// A snapshot that only saves time must leave most of it for the events. An epoch is no use then.
		isOptional := purpose == engine.ToContinue
		var timeout time.Duration
		if isOptional {
			timeout = v.cfg.SnapshotTimeout
		}
		began, searchTime := time.Now(), engine.PartOfTime(ctx, 4)

		haveFieldsChanged := false
		for s, err := range v.snapshotsOfKind(ctx, timeout, engine.Snapshot, streamKey) {
			haveFieldsChanged = haveFieldsChanged || v.labels.hasOtherFields(s.Version)
			c := v.labels.describeSnapshot(s.Version, func() bool { return !haveFieldsChanged && v.wasExact(s) })
			if !yield(candidate{c, s}, err) {
				return
			}
			if isOptional && c.Code == engine.OtherBuild && time.Since(began) > searchTime {
				return
			}
		}
		if isOptional {
			return
		}

		for s, err := range v.snapshotsOfKind(ctx, 0, engine.Epoch, streamKey) {
			if !yield(candidate{v.labels.describeEpoch(s.Version), s}, err) {
				return
			}
		}
	}
}

// judge returns the verdict on a candidate. It reads the candidate's last event, unless the read that continues from
// it shows as much.
func (v *viewCore) judge(ctx context.Context, streamKey string, c *candidate, purpose engine.Purpose) (_ engine.Verdict, err error) {
	switch {
	case engine.Judge(c.Candidate, purpose) == engine.Refused:
	case purpose == engine.ToShow:
		// Stored must also work for a caller that cannot read the events, as in an outage.
		limited, cancel := context.WithTimeout(ctx, min(v.cfg.SnapshotTimeout, engine.PartOfTime(ctx, 2)))
		defer cancel()
		c.Event, _ = v.stream.lookUp(limited, streamKey, c.snapshot)
	case !engine.IsUnique(c.snapshot.Event):
		c.Event, err = v.stream.lookUp(ctx, streamKey, c.snapshot)
	}
	return engine.Judge(c.Candidate, purpose), err
}

func (v *viewCore) entryOf(streamKey string, c candidate) (*entry, error) {
	en, err := v.restore(streamKey, c.snapshot)
	if err == nil && c.IsPersonal {
		en.Expiry = new(erasure.Expiry) // any Expiry keeps the state out of new snapshots
	}
	return en, err
}

// lookUp reads the last event that a snapshot includes.
func (s *streamCore) lookUp(ctx context.Context, streamKey string, snapshot Snapshot) (engine.Evidence, error) {
	last := engine.Watermark{Last: snapshot.Sequence, ID: snapshot.Event}
	return s.engine.Streams.LookUp(ctx, s.name(streamKey), last, snapshot.Time)
}

// hasEventOf reports whether the stream still has an event with the number and ID of a snapshot's last one.
func (s *streamCore) hasEventOf(ctx context.Context, streamKey string, snapshot Snapshot) (bool, error) {
	evidence, err := s.lookUp(ctx, streamKey, snapshot)
	isThere := evidence == engine.Confirmed || evidence == engine.Namesake
	return isThere && snapshot.Event != uuid.Nil, err
}

// hasForeignEpochs reports whether the epochs under our name belong to a stream in another storage. After a restore,
// some of our own look like that, so one that fits is enough.
func (v *viewCore) hasForeignEpochs(ctx context.Context, streamKey string) (isForeign bool, failed error) {
	for s, err := range v.readSnapshots(ctx, v.names(engine.Epoch, streamKey)[0]) {
		failed = err // the storage goes on after a damaged epoch, but not after a failure of its own
		if err != nil || s.Event == uuid.Nil {
			continue
		}

		evidence, err := v.stream.lookUp(ctx, streamKey, s)
		if err != nil || evidence == engine.Confirmed || evidence == engine.Namesake {
			return false, err
		}
		isForeign = isForeign || evidence == engine.Contradicted
	}
	return isForeign, failed
}
