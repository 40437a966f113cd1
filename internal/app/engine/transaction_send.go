package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/panics"
)

// check makes sure that the streams end with the events that the run has seen. All of them were read before any is checked, so
// there was a moment at which they all did. With isChecked, only a new connection makes a check necessary.
func (tx *Transaction) check(ctx context.Context, isChecked bool) (outdated error) {
	errs := inParallel(tx.parts, func(p *part) bool {
		return p.base.Last != Unknown && (!isChecked || p.hasReconnected()) // Unknown: it could not be read
	}, func(p *part) error { return p.streams.confirm(ctx, p.stream, p.base, isChecked, nil).err })
	for i, err := range errs {
		if errors.Is(err, errOutdated) {
			tx.blame(tx.parts[i].stream, byAnother)
			outdated = err
		} else if err != nil {
			return err
		}
	}
	return outdated
}

func (p *part) hasReconnected() bool { return p.base.Connection != p.streams.Connection() }

// isUnchecked reports whether the state comes from memory, and no conflict has named the stream.
func (p *part) isUnchecked() bool { return !*p.wasRead && p.changed == unchanged }

// conflictsBeforeCheck is the conflict after which a transaction checks all its streams. Some storages name only one
// stream in a conflict, so each state that is out of date would cost a run, and many would use up the attempts.
const conflictsBeforeCheck = 3

// store sends the append, and updates the states in memory.
func (tx *Transaction) store(ctx context.Context) (stored []Stored, err error) {
	all := tx.parts
	if tx.id != "" { // first, for a storage that names only the first conflict
		all = append([]*part{tx.receiptPart()}, all...)
	}
	results, err := tx.send(ctx, all)
	if err == nil {
		err = cmp.Or(inParallel(tx.parts, (*part).hasReconnected, func(p *part) error { return p.streams.checkPast(ctx, p.stream, *p.base) })...)
	}
	if err != nil {
		return nil, err
	}
	results = results[len(all)-len(tx.parts):]
	var tidy []func(context.Context)
	for i, p := range tx.parts {
		n := len(p.events)
		if n == 0 {
			continue
		}
		end := Mark{int64(results[i].Last), p.events[n-1].ID, p.base.Connection}
		stored = append(stored, Stored{p.stream, end.Last})
		if end.Last != p.base.Last+int64(n) { // see Renumbered
			continue
		}
		if f := p.commit(end); f != nil {
			tidy = append(tidy, f)
		}
	}
	for _, f := range tidy {
		f(ctx)
	}
	return stored, nil
}

// send appends the events of parts, and returns a result for each.
func (tx *Transaction) send(ctx context.Context, parts []*part) ([]eventstore.WriteResult, error) {
	appends := make([]eventstore.StreamAppend, len(parts))
	for i, p := range parts {
		appends[i] = eventstore.StreamAppend{Stream: p.stream, Expected: eventstore.ExpectedVersion(p.base.Last), Events: p.events}
	}
	results, err := tx.storage.AppendStreams(ctx, appends)
	switch {
	case eventstore.MaybeApplied(err) && ctx.Err() == nil:
		return tx.find(ctx, parts, err)
	case IsConflict(err):
		tx.blameConflict(err)
		if tx.conflicts++; tx.conflicts == conflictsBeforeCheck && slices.ContainsFunc(tx.parts, (*part).isUnchecked) {
			_ = tx.check(ctx, false) // it blames the streams; after another error, the next runs find them
		}
	case errors.Is(err, errors.ErrUnsupported) && !eventstore.MaybeApplied(err):
		// With the newest states, the run may emit events that the storage can store.
		if outdated := tx.check(ctx, false); errors.Is(outdated, errOutdated) {
			err = outdated
		}
	case err == nil && len(results) != len(appends):
		err = unknown(appends[0].Stream, fmt.Errorf("the storage returned %d results for %d streams", len(results), len(appends)))
	}
	return results, err
}

// blameConflict blames the streams that an error names, or all streams if it names none of them.
func (tx *Transaction) blameConflict(err error) {
	eachConflict(err, func(stream string) { tx.blame(stream, byAnother) })
	if !slices.ContainsFunc(tx.parts, func(p *part) bool { return p.changed != unchanged }) {
		for _, p := range tx.parts {
			tx.blame(p.stream, byAnother)
		}
	}
}

// find looks for the events of an append whose outcome is unknown. If a stream has another event in their place, they can never
// be stored.
func (tx *Transaction) find(ctx context.Context, parts []*part, cause error) ([]eventstore.WriteResult, error) {
	results := make([]eventstore.WriteResult, len(parts))
	for i, p := range parts {
		if len(p.events) == 0 {
			continue
		}
		o := p.streams.find(ctx, p.stream, p.base.Last, p.events, cause)
		if errors.Is(o.err, errOutdated) {
			tx.blame(p.stream, byAnother)
		}
		if o.err != nil {
			return nil, o.err
		}
		results[i].Last = eventstore.ExpectedVersion(o.first + int64(o.stored) - 1)
	}
	return results, nil
}

// mostReads is how many streams a transaction checks at the same time.
const mostReads = 128

// inParallel calls read for the parts that need it, and returns an error or nil for each part. A panic of the storage reaches
// the caller.
func inParallel(parts []*part, needs func(*part) bool, read func(*part) error) []error {
	if !slices.ContainsFunc(parts, needs) {
		return nil
	}
	errs, ends := make([]error, len(parts)), make([]panics.Relay, len(parts))
	slots := make(chan struct{}, mostReads)
	var reads sync.WaitGroup
	for i, p := range parts {
		if !needs(p) {
			continue
		}
		slots <- struct{}{}
		reads.Go(func() {
			defer func() { <-slots }()
			ends[i].Run(func() { errs[i] = read(p) })
		})
	}
	reads.Wait()
	for _, end := range ends {
		end.Raise()
	}
	return errs
}
