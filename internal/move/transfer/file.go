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

// Record is one line of an export file. One of its fields is set. A file has the states of all streams, then the
// events and deletes, then the groups and the other streams of the server, and then the end. The parked messages of a group
// are a state and events too, somewhere before the group.
type Record struct {
	State  *State            `json:"state,omitempty"`
	Event  *eventstore.Event `json:"-"`
	Delete string            `json:"delete,omitempty"` // a stream, at the place of its delete among the events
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
	MetadataBase64 []byte    `json:"metadataBase64,omitempty"` // instead, if they are not UTF-8
	Deleted        string    `json:"deleted,omitempty"`        // soft or hard
}

// End says how many records a file has. So a file that was cut is not taken for a complete one.
type End struct {
	Streams int   `json:"streams"`
	Events  int64 `json:"events"`
	Groups  int   `json:"groups"`
	Others  int   `json:"others,omitempty"`
	// ChecksLinks says that the file has protected streams, and that the source has protected them also behind links.
	ChecksLinks bool `json:"checksLinks,omitempty"`
	More        int  `json:"more,omitempty"`
}

// Records calls f for each record of a file, from its beginning. It adds the place in the file to an error of f, and
// updates Done and Total of step, which may be nil. It fails if the last record is not End.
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
		return s, errors.New("the state has no stream")
	case r.Last > maxLast || r.First < 0 || r.First > r.Last+1:
		return s, fmt.Errorf("the numbers of %q must be 0 <= first <= last+1 <= %d, got %d and %d", r.Stream, int64(maxLast+1), r.First, r.Last)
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
			return errors.New("the export has ended before this line: import each file on its own")
		case r.State != nil:
			if _, err := r.State.state(); err != nil {
				return err
			}
			if streams[r.State.Stream] != nil {
				return fmt.Errorf("the stream %q has a second state", r.State.Stream)
			}
			streams[r.State.Stream] = &progress{r.State.First, r.State.Last, r.State.Deleted != ""}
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
		case r.Delete != "":
			s := streams[r.Delete]
			if s == nil || !s.deleted {
				return fmt.Errorf("no earlier line says that the stream %q is deleted, or its delete is repeated", r.Delete)
			}
			s.deleted = false
		case r.Other != nil:
			counted.Others++
		case r.Group != nil:
			counted.Groups++
		case r.More != nil && !continues:
			return errors.New("the line continues a group, but the line before it has none")
		case r.More != nil:
			counted.More++
		case r.End.More != counted.More:
			return fmt.Errorf("the export has %d lines that continue groups, but the file has %d: lines are missing or added", r.End.More, counted.More)
		case r.End.Others != counted.Others:
			return fmt.Errorf("the export has %d other streams of the server, but the file has %d: lines are missing or added", r.End.Others, counted.Others)
		case r.End.Streams != counted.Streams || r.End.Events != counted.Events || r.End.Groups != counted.Groups:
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
				p.noteWith("the file has neither users nor default access lists: if the old server had any, create them on the target")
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
