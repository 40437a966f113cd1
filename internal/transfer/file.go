package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// Record is one line of an export file. One of its fields is set. A file has the states of all streams, then the
// events, then the groups, and then the end.
type Record struct {
	State *State            `json:"state,omitempty"`
	Event *eventstore.Event `json:"-"`
	Group *Group            `json:"group,omitempty"`
	End   *End              `json:"end,omitempty"`
}

// State describes a stream in a file. The file has its events from First to Last.
type State struct {
	Stream         string    `json:"stream"`
	First          int64     `json:"first"`
	Last           int64     `json:"last"`
	LastID         uuid.UUID `json:"lastId,omitzero"`
	Metadata       string    `json:"metadata,omitempty"`
	MetadataBase64 []byte    `json:"metadataBase64,omitempty"` // instead, if they are not UTF-8
	Deleted        string    `json:"deleted,omitempty"`        // soft or hard
}

// End says how many records a file has. So a file that was cut is not taken for a complete one.
type End struct {
	Streams int   `json:"streams"`
	Events  int64 `json:"events"`
	Groups  int   `json:"groups"`
}

// Records calls f for each record of a file, from its beginning. It adds the place in the file to an error of f, and
// updates Done and Total of step, which may be nil. It fails if the last record is not End.
type Records func(ctx context.Context, step *Step, f func(*Record) error) error

// maxLast limits the event numbers in a file, because each number before the first event costs a filler.
const maxLast = 1 << 32

func (r *State) state() (state, error) {
	s := noStream
	s.last, s.lastID, s.metadata = r.Last, r.LastID, append([]byte(r.Metadata), r.MetadataBase64...)
	s.soft, s.hard = r.Deleted == "soft", r.Deleted == "hard"
	m, _ := rulesOf(s.metadata)
	switch {
	case r.Stream == "":
		return s, errors.New("the state has no stream")
	case r.Last > maxLast || r.First < 0 || r.First > r.Last+1:
		return s, fmt.Errorf("the numbers of %q must be 0 <= first <= last+1 <= %d, got %d and %d", r.Stream, int64(maxLast+1), r.First, r.Last)
	case r.Deleted != "" && (r.First <= r.Last || !s.soft && !s.hard), m.SoftDeleted() != s.soft && !s.hard:
		return s, fmt.Errorf("the state of %q contradicts itself about whether the stream is deleted", r.Stream)
	}
	return s, nil
}

// checked returns records that fail if the file is not complete, or if its records do not belong together.
func (records Records) checked(ctx context.Context, step *Step, f func(*Record) error) error {
	type progress struct{ next, last int64 }
	streams := make(map[string]*progress)
	var counted End
	ended := false
	return records(ctx, step, func(r *Record) error {
		switch {
		case ended:
			return errors.New("the export has ended before this line: import each file on its own")
		case r.State != nil:
			if _, err := r.State.state(); err != nil {
				return err
			}
			if streams[r.State.Stream] != nil {
				return fmt.Errorf("the stream %q has a second state", r.State.Stream)
			}
			streams[r.State.Stream] = &progress{r.State.First, r.State.Last}
			counted.Streams++
		case r.Event != nil:
			switch s := streams[r.Event.Stream]; {
			case s == nil:
				return fmt.Errorf("no earlier line has the state of the stream %q", r.Event.Stream)
			case r.Event.Number != s.next || s.next > s.last:
				return fmt.Errorf("%q has the event %d here, but its next one is %d and its last one %d: a line is missing, repeated or moved",
					r.Event.Stream, r.Event.Number, s.next, s.last)
			default:
				s.next++
			}
			counted.Events++
			step.Events.Add(1)
		case r.Group != nil:
			counted.Groups++
		case *r.End != counted:
			return fmt.Errorf("the export has %d streams, %d events and %d groups, but the file has %d, %d and %d: lines are missing or added",
				r.End.Streams, r.End.Events, r.End.Groups, counted.Streams, counted.Events, counted.Groups)
		default:
			ended = true
			for name, s := range streams {
				if s.next <= s.last {
					return fmt.Errorf("the event %d of %q is missing", s.next, name)
				}
			}
		}
		return f(r)
	})
}

// FromFile returns a source that reads an export file several times. The first time, it checks the whole file.
func FromFile(records Records) Source { return fileSource{records} }

type fileSource struct{ records Records }

func (f fileSource) survey(ctx context.Context, p *plan) error {
	now := time.Now()
	expiry := make(map[*stream]time.Time) // events before it have expired since the export
	return f.records.checked(ctx, p.begin("checking the file"), func(r *Record) error {
		switch {
		case r.State != nil && p.selects(r.State.Stream):
			s := p.changed(r.State.Stream)
			s.from, _ = r.State.state()
			s.first = r.State.First
			if m, _ := rulesOf(s.from.metadata); m.MaxAge > 0 {
				expiry[s] = now.Add(-m.MaxAge)
			}
		case r.Event != nil && p.selects(r.Event.Stream):
			s := p.byName[r.Event.Stream]
			if p.saw(s, r.Event); r.Event.Number == s.first && r.Event.Created.Before(expiry[s]) {
				s.first++
				p.note(noteExpired, s.name)
			}
		case r.Group != nil && p.Groups && p.Select.hasGroupsOf(r.Group.Stream):
			p.groups = append(p.groups, &group{Group: *r.Group})
		}
		return nil
	})
}

func (f fileSource) events(ctx context.Context, _ *plan, yield func(*eventstore.Event) error) error {
	var failed error
	err := f.records(ctx, nil, func(r *Record) error {
		if r.Event != nil {
			failed = yield(r.Event)
		}
		return failed
	})
	if failed != nil { // it is not about a line of the file
		return failed
	}
	return err
}

func (fileSource) locate(context.Context, *plan) error { return nil }

// ToFile returns a sink that writes a new export file. write must complete the file after the record End. Then written
// reads it again.
func ToFile(write func(*Record) error, written Records) Sink {
	return &fileSink{add: write, written: written}
}

type fileSink struct {
	add     func(*Record) error
	written Records
	counted End
}

func (*fileSink) inspect(context.Context, *plan) error { return nil }

// addStates writes the states of the streams that do not have one yet.
func (t *fileSink) addStates(p *plan) error {
	for ; t.counted.Streams < len(p.round); t.counted.Streams++ {
		s := p.round[t.counted.Streams]
		r := &State{Stream: s.name, First: s.first, Last: s.from.last, LastID: s.from.lastID}
		metadata := p.metadataFor(s, &s.to)
		switch {
		case s.from.hard:
			r.Deleted, metadata = "hard", nil
		case s.from.soft:
			r.Deleted, metadata = "soft", s.from.metadata
		}
		if r.MetadataBase64 = metadata; utf8.Valid(metadata) {
			r.Metadata, r.MetadataBase64 = string(metadata), nil
		}
		if err := t.add(&Record{State: r}); err != nil {
			return err
		}
	}
	return nil
}

func (t *fileSink) write(_ context.Context, p *plan, _ *stream, e *eventstore.Event) error {
	if err := t.addStates(p); err != nil {
		return err
	}
	t.counted.Events++
	p.Progress.Step().Events.Add(1)
	p.Progress.Step().Done.Add(1)
	return t.add(&Record{Event: e})
}

func (t *fileSink) flush(ctx context.Context, p *plan) error {
	if err := errors.Join(t.addStates(p), p.From.locate(ctx, p)); err != nil {
		return err
	}
	for _, s := range p.round {
		if s.stored < s.from.last {
			p.verify(s)
			return ErrIncomplete
		}
	}
	for _, g := range p.groups {
		if g.err != nil {
			return ErrIncomplete
		}
		t.counted.Groups++
		if err := t.add(&Record{Group: &g.Group}); err != nil {
			return err
		}
	}
	return t.add(&Record{End: &t.counted})
}

func (t *fileSink) verify(ctx context.Context, p *plan) error {
	return t.written.checked(ctx, p.begin("verifying"), func(r *Record) error {
		if r.State != nil {
			p.entry(r.State.Stream).to, _ = r.State.state()
		} else if r.Event != nil {
			p.entry(r.Event.Stream).got += p.hash(r.Event)
		}
		return nil
	})
}

func (*fileSink) addGroups(context.Context, *plan) error { return nil } // flush has written them
