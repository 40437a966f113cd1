package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Record is one line of an export file. Exactly one field is set. A file contains the states of all streams, then the
// events and deletes, then the groups and other system streams, and finally an [End]. A group's parked messages are
// also stored as a state and events, somewhere before the group.
type Record struct {
	State  *State            `json:"state,omitempty"`
	Event  *eventstore.Event `json:"-"`
	Delete string            `json:"delete,omitempty"` // the name of a stream that was deleted at this point
	Other  *Other            `json:"other,omitempty"`
	Group  *Group            `json:"group,omitempty"`
	More   *GroupPart        `json:"more,omitempty"`
	End    *End              `json:"end,omitempty"`
}

// State describes a stream in a file. The file has its events from First to Last.
type State struct {
	Stream         string    `json:"stream"`
	First          int64     `json:"first"`
	Last           int64     `json:"last"`
	LastID         uuid.UUID `json:"lastId,omitzero"`
	Metadata       string    `json:"metadata,omitempty"`
	MetadataBase64 []byte    `json:"metadataBase64,omitempty"` // replaces Metadata if it is not UTF-8
	Deleted        string    `json:"deleted,omitempty"`        // soft or hard
}

// End holds the number of records in a file, so that a truncated file is not mistaken for a complete one.
type End struct {
	Streams int   `json:"streams"`
	Events  int64 `json:"events"`
	Groups  int   `json:"groups"`
	Others  int   `json:"others,omitempty"`
	// ChecksLinks is set if the file has protected streams and the source also enforced their ACLs on reads through links.
	ChecksLinks bool `json:"checksLinks,omitempty"`
	More        int  `json:"more,omitempty"`
}

// Records calls f for each record of a file, starting at the beginning. It adds the location in the file to any error
// from f, and updates Done and Total of step, which may be nil. It fails if the last record is not an [End].
type Records func(ctx context.Context, step *Step, f func(*Record) error) error

// maxLast limits the event numbers in a file, because each number before the first event costs a filler.
const maxLast = 1 << 32

func (r *State) state() (state, error) {
	s := noStream
	s.last, s.lastID = r.Last, r.LastID
	s.metadata, s.ignored = harmless(append([]byte(r.Metadata), r.MetadataBase64...), true)
	s.soft, s.hard = r.Deleted == "soft", r.Deleted == "hard"
	m := rulesOf(s.metadata)
	switch {
	case r.Stream == "":
		return s, errors.New("the state record has no stream name")
	case r.Last > maxLast || r.First < 0 || r.First > r.Last+1:
		return s, fmt.Errorf("the event numbers of %q must satisfy 0 <= first <= last+1 <= %d, "+
			"got first %d and last %d", r.Stream, int64(maxLast+1), r.First, r.Last)
	case r.Deleted != "" && (r.First <= r.Last || !s.soft && !s.hard), s.soft && !m.SoftDeleted(), r.Deleted == "" && m.TruncateBefore == streammeta.Deleted:
		return s, fmt.Errorf("the state of %q contradicts itself about whether the stream is deleted", r.Stream)
	}
	return s, nil
}

// checked returns records that fail if the file is not complete, or if its records do not belong together.
func (records Records) checked(ctx context.Context, step *Step, f func(*Record) error) error {
	type progress struct {
		next, last int64
		deleted    bool // its delete may follow
	}
	streams := make(map[string]*progress)
	var counted End
	ended, inGroup := false, false
	return records(ctx, step, func(r *Record) error {
		continues := inGroup
		switch inGroup = r.Group != nil || r.More != nil; {
		case ended:
			return errors.New("unexpected record after the end of the export; import each file separately")
		case r.State != nil:
			if _, err := r.State.state(); err != nil {
				return err
			}
			if streams[r.State.Stream] != nil {
				return fmt.Errorf("stream %q has more than one state record", r.State.Stream)
			}
			streams[r.State.Stream] = &progress{r.State.First, r.State.Last, r.State.Deleted != ""}
			counted.Streams++
		case r.Event != nil:
			switch s := streams[r.Event.Stream]; {
			case s == nil:
				return fmt.Errorf("no state record for stream %q precedes this event", r.Event.Stream)
			case r.Event.Number != s.next || s.next > s.last:
				return fmt.Errorf("stream %q has event %d here, but its next event should be %d and its last %d; a line is missing, "+
					"duplicated or out of order",
					r.Event.Stream, r.Event.Number, s.next, s.last)
			default:
				s.next++
			}
			counted.Events++
			step.Events.Add(1)
		case r.Delete != "":
			s := streams[r.Delete]
			if s == nil || !s.deleted {
				return fmt.Errorf("unexpected delete of stream %q: no earlier state record marks it as deleted, or the delete is duplicated", r.Delete)
			}
			s.deleted = false
		case r.Other != nil:
			counted.Others++
		case r.Group != nil:
			counted.Groups++
		case r.More != nil && !continues:
			return errors.New("this line continues a group, but does not follow one")
		case r.More != nil:
			counted.More++
		case r.End.More != counted.More:
			return fmt.Errorf("the export declares %d group continuation lines, but the file has %d; "+
				"lines were removed or added", r.End.More, counted.More)
		case r.End.Others != counted.Others:
			return fmt.Errorf("the export declares %d other system streams, but the file has %d; "+
				"lines were removed or added", r.End.Others, counted.Others)
		case r.End.Streams != counted.Streams || r.End.Events != counted.Events || r.End.Groups != counted.Groups:
			return fmt.Errorf("the export declares %d streams, %d events and %d groups, but the file has %d, %d and %d; lines were removed or added",
				r.End.Streams, r.End.Events, r.End.Groups, counted.Streams, counted.Events, counted.Groups)
		default:
			ended = true
			for name, s := range streams {
				if s.next <= s.last {
					return fmt.Errorf("event %d of %q is missing", s.next, name)
				}
			}
		}
		return f(r)
	})
}

// FromFile returns a [Source] that reads an export file. It makes several passes, the first of which validates the
// whole file.
func FromFile(records Records) Source { return fileSource{records} }

type fileSource struct{ records Records }

func (f fileSource) survey(ctx context.Context, p *plan) error {
	now := time.Now()
	expiry := make(map[*stream]time.Time) // events before it have expired since the export
	var groups fileGroups
	err := f.records.checked(ctx, p.begin("checking the file"), func(r *Record) error {
		switch {
		case groups.add(p, r):
		case r.State != nil && p.selects(r.State.Stream):
			s := p.changed(r.State.Stream)
			s.from, _ = r.State.state()
			s.first = r.State.First
			if m := rulesOf(s.from.metadata); m.MaxAge > 0 {
				expiry[s] = time.Unix(now.Unix()-m.MaxAge, int64(now.Nanosecond()))
			}
		case r.State != nil:
			p.sawName(r.State.Stream)
		case r.Other != nil:
			p.sawName(r.Other.Stream)
			p.others[r.Other.Stream], p.othersKnown = *r.Other, true
		case r.End != nil:
			if p.checksLinks = r.End.ChecksLinks; !p.othersKnown {
				p.noteWith("the file does not list users or default ACLs; if the old server had any, create them on the target")
			}
		case r.Event != nil && p.selects(r.Event.Stream):
			s := p.byName[r.Event.Stream]
			s.from.isKey = s.from.isKey || r.Event.Type == erasedKeyType
			if p.saw(s, r.Event); r.Event.Number == s.first && r.Event.Created.Before(expiry[s]) {
				s.first++
				p.note(noteExpired, s.name)
			}
		}
		return nil
	})
	groups.finish(p)
	return err
}

func (f fileSource) events(ctx context.Context, p *plan, yield func(*stream, *eventstore.Event) error) error {
	var failed error
	err := f.records(ctx, nil, func(r *Record) error {
		name := r.Delete
		if r.Event != nil {
			name = r.Event.Stream
		}
		if s := p.byName[name]; s != nil && s.inRound {
			failed = yield(s, r.Event)
		}
		return failed
	})
	if failed != nil { // it is not about a line of the file
		return failed
	}
	return err
}

// ToFile returns a [Sink] that writes a new export file. write must finish the file when it receives the [End] record,
// because the sink then calls written to read the file back.
func ToFile(write func(*Record) error, written Records) Sink {
	return &fileSink{add: write, written: written}
}

type fileSink struct {
	add     func(*Record) error
	written Records
	counted End
}

func (*fileSink) inspect(context.Context, *plan) error      { return nil }
func (*fileSink) check(context.Context, *plan) error        { return nil }
func (*fileSink) followGroups(context.Context, *plan) error { return nil }
func (*fileSink) finish(context.Context, *plan) error       { return nil } // store has written everything

func (t *fileSink) addStates(p *plan) error {
	for _, s := range p.round {
		t.counted.Streams++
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
	t.counted.Events++
	p.Progress.Step().Events.Add(1)
	p.Progress.Step().Done.Add(1)
	return t.add(&Record{Event: e})
}

func (t *fileSink) remove(_ context.Context, _ *plan, s *stream) error {
	return t.add(&Record{Delete: s.name})
}

func (t *fileSink) store(ctx context.Context, p *plan, events func() error) error {
	if err := t.addStates(p); err != nil {
		return err
	}
	if err := events(); err != nil {
		return err
	}
	for _, s := range p.round {
		if s.stored < s.from.last {
			p.verify(s)
			return ErrIncomplete
		}
	}
	if err := t.addGroups(ctx, p); err != nil {
		return err
	}
	for _, o := range p.others.sorted() {
		t.counted.Others++
		if err := t.add(&Record{Other: &o}); err != nil {
			return err
		}
	}
	_, protected := p.openedByDefaults(p.round)
	t.counted.ChecksLinks = p.checksLinks && protected != ""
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
