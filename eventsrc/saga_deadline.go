package eventsrc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/jsonmember"
	"github.com/goeventstore/eventstore/typed"
)

// deadline implements sagalink.Deadline.
//
// Each event of a decision has a request ID that ends with the number of the last event before that decision. A twin of
// the program's view applies the same events, and also notes in its entries whether the time has stayed the same since
// the last such decision. So the stream alone says whether a deadline has run, whichever function gives the times.
type deadline struct {
	view     *viewCore // the view of the program
	twin     *viewCore
	idPrefix string
	due      func(value any) time.Time
}

func (c sagaCategory) NewDeadline(idPrefix string, due func(any) time.Time) (sagalink.Deadline, error) {
	if c.view.cfg.Keys != nil {
		return nil, fmt.Errorf("%w: the view %q has Keys: use a view whose keys are those of its streams",
			eventstore.ErrArgument, c.view.cfg.Name)
	}

	cfg := c.view.cfg
	cfg.Snapshots = nil
	cfg.AllowTruncated = false // a deleted event may have been a decision

	d := &deadline{view: c.view, idPrefix: idPrefix, due: due}
	d.twin = &viewCore{stream: c.stream, cfg: cfg, valueType: c.view.valueType, guard: c.view.guard}
	d.twin.setLoader(deadlineModel{viewModel{d.twin}, d})

	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	c.stream.views = append(c.stream.views, d.twin)
	return d, nil
}

func (d *deadline) Due(ctx context.Context, key string, atLeast int64) (time.Time, error) {
	// A time in the future needs no decision yet, so the program's view will do, which may well have the state.
	if decided := d.twin.loader.Cached(ctx, key); decided == nil || decided.Last < atLeast {
		en, err := d.view.get(ctx, key, getOptions{atLeast: atLeast})
		if err != nil {
			return time.Time{}, err
		}

		due, err := d.timeOf(en, key)
		if err != nil || due.IsZero() || due.After(time.Now()) {
			return due, err
		}
		atLeast = en.Last
	}

	en, err := d.twin.get(ctx, key, getOptions{atLeast: atLeast})
	if err != nil || en.decided != nil {
		return time.Time{}, err
	}
	return d.timeOf(en, key)
}

// timeOf returns the time that the program's function gives for an entry, or zero if the entry has no value.
func (d *deadline) timeOf(en *entry, key string) (time.Time, error) {
	s, err := resultOf[any](d.twin.result(en, key), nil)
	if err != nil || !s.Exists() {
		return time.Time{}, err
	}
	return d.due(s.Value), nil
}

func (d *deadline) Decide(ctx context.Context, key string, decide func(time.Time, any) []any) (sameTime *any, _ error) {
	// The append expects the version that the decision has seen, which lets one caller win. So unlike a RequestID, the
	// ID needs no search of the whole stream.
	var id string
	addID := func(events typed.NewEvents) typed.NewEvents { return events.With(requestKey, id) }

	run := func(ctx context.Context, a *attempt) (events []any, _ error) {
		shared, err := d.twin.use(ctx, a, key)
		if err != nil {
			return nil, err
		}
		now, err := resultOf[any](d.twin.own(shared), nil)
		if err != nil {
			return nil, err
		}

		// The two functions of the program share one copy, as they would in a decision by hand.
		var due time.Time
		if now.Exists() && a.views[d.twin.indexIn(a)].now.decided == nil {
			due = d.due(now.Value)
		}

		id = d.idPrefix + strconv.FormatInt(now.Sequence, 10)
		a.turn.Call(func() { events = decide(due, now.Value) })
		return events, nil
	}

	a, err := d.twin.stream.save(ctx, key, []operation{{makesEvents: true, decide: run, options: []WriteOption{addID}}})
	if err != nil || len(a.data) == 0 {
		return nil, err
	}

	en := a.views[d.twin.indexIn(a)].now
	if en.decided == nil {
		return nil, nil
	}
	after, err := resultOf[any](d.twin.result(en, key), nil)
	return &after.Value, err
}

var requestMember = jsonmember.NewKey(requestKey)

// baseOf returns the number of the last event before the decision that has stored e, or -1 if e is from no decision of
// this deadline.
func (d *deadline) baseOf(e *eventstore.Event) int64 {
	digits, isOurs := bytes.CutPrefix(requestMember.StringIn(e.Metadata), []byte(d.idPrefix))
	if !isOurs {
		return -1
	}

	number, err := strconv.ParseInt(string(digits), 10, 64)
	if err != nil {
		return -1
	}
	return number
}

// start returns a state of the program's view from which the twin can continue, because no decision before it matters.
// It returns nil if starting at the first event costs no more.
func (d *deadline) start(ctx context.Context, key string) (_ *entry, err error) {
	known := d.view.loader.Cached(ctx, key)
	if known == nil && d.view.cfg.Snapshots != nil {
		if known, err = d.view.latest(ctx, key); err != nil {
			return nil, err
		}
	}
	if known == nil || known.Last < engine.PageSize {
		return nil, nil
	}

	base, err := d.lastBase(ctx, known.name, known.Last)
	switch {
	case err != nil:
		return nil, err
	case base < 0:
		return known, nil
	}
	return d.view.entryAt(ctx, key, base)
}

// lastBase reads a stream backward from the event number last, and returns baseOf the first decision that it meets, or
// -1 if there is none.
func (d *deadline) lastBase(ctx context.Context, stream string, last int64) (int64, error) {
	// A recurring decision is near the end. Otherwise there is usually none, and a long span is read in larger pages.
	for count := int64(16); last >= 0; count = max(4*count, engine.PageSize) {
		first := max(last+1-count, 0)
		base := int64(-1)

		span := engine.Span{First: first, Until: last}
		_, err := d.twin.stream.engine.Streams.Read(ctx, stream, engine.Watermark{Last: first - 1}, span,
			func(events []eventstore.ResolvedEvent) error {
				for _, e := range events {
					base = max(base, d.baseOf(e.Original()))
				}
				return nil
			})
		if err != nil || base >= 0 {
			return base, err
		}
		last = first - 1
	}
	return -1, nil
}

// deadlineModel is the engine.Model of a deadline's twin.
type deadlineModel struct {
	viewModel
	deadline *deadline
}

func (m deadlineModel) Apply(en *entry, key string, e typed.Event[any], from engine.Origin) error {
	beginsDecision := en.Last > 0 && m.deadline.baseOf(e.Original()) == en.Last-1
	if beginsDecision {
		before, err := m.deadline.timeOf(en, key)
		if err != nil {
			return err
		}
		en.decided = &before
	}

	err := m.viewModel.Apply(en, key, e, from)
	if err != nil || en.decided == nil {
		return err
	}

	after, err := m.deadline.timeOf(en, key)
	if !after.Equal(*en.decided) {
		en.decided = nil
	}
	return err
}

func (m deadlineModel) Snapshots(ctx context.Context, key string) engine.SnapshotSearch[*entry] {
	return engine.SnapshotSearch[*entry]{States: func(until int64, _ engine.Purpose) iter.Seq2[*entry, error] {
		return func(yield func(*entry, error) bool) {
			switch en, err := m.deadline.start(ctx, key); {
			case errors.Is(err, ErrTruncated): // the loader finds that out too
			case err != nil:
				yield(nil, err)
			case en != nil && en.Last <= until:
				yield(en, nil)
			}
		}
	}}
}
