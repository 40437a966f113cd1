package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Record is one line of an export file. Exactly one field is set. A file contains the states of all streams, then the
// events and deletes, then the groups and other system streams, and finally an [End]. A group's parked messages are
// also stored as a state and events, somewhere before the group.
type Record struct {
	State  *State            `json:"state,omitempty"`
	Event  *eventstore.Event `json:"-"`
	Delete string            `json:"delete,omitempty"` // the name of a stream that was deleted at this point
	Other  *streamcopy.Other `json:"other,omitempty"`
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
	// ChecksLinks is set if the file has protected streams and the source also enforced their ACLs on reads through
	// links.
	ChecksLinks bool `json:"checksLinks,omitempty"`
	More        int  `json:"more,omitempty"`
}

// Records calls f for each record of a file, starting at the beginning. It adds the location in the file to any error
// from f, and updates Done and Total of step, which may be nil. It fails if the last record is not an [End].
type Records func(ctx context.Context, step *streamcopy.Step, f func(*Record) error) error

// maxLast is the highest event number allowed in an export file. If a stream starts at number N, an import must first
// write N filler events to preserve the numbering, so N needs a limit.
const maxLast = 1 << 32

func (r *State) state() (streamcopy.State, error) {
	s := streamcopy.NoStream
	s.Last = r.Last
	s.LastID = r.LastID
	s.Metadata, s.Ignored = streamcopy.Harmless(append([]byte(r.Metadata), r.MetadataBase64...), true)
	s.Soft = r.Deleted == "soft"
	s.Hard = r.Deleted == "hard"

	m := streamcopy.RulesOf(s.Metadata)
	unknownKind := !s.Soft && !s.Hard
	invalidDelete := r.Deleted != "" && (r.First <= r.Last || unknownKind)
	metadataDisagrees := (s.Soft && !m.SoftDeleted()) || (r.Deleted == "" && m.TruncateBefore == streammeta.Deleted)
	switch {
	case r.Stream == "":
		return s, errors.New("the state record has no stream name")
	case r.Last > maxLast || r.First < 0 || r.First > r.Last+1:
		return s, fmt.Errorf("the event numbers of %q must satisfy 0 <= first <= last+1 <= %d, "+
			"got first %d and last %d", r.Stream, int64(maxLast+1), r.First, r.Last)
	case invalidDelete || metadataDisagrees:
		return s, fmt.Errorf("the state of %q contradicts itself about whether the stream is deleted", r.Stream)
	}
	return s, nil
}

// checked calls f for each record of the file. It returns an error if the file is incomplete or inconsistent.
func (records Records) checked(ctx context.Context, step *streamcopy.Step, f func(*Record) error) error {
	type progress struct {
		next, last int64
		deleted    bool // the stream is marked as deleted, and its delete record has not been read yet
	}
	streams := make(map[string]*progress)
	var counted End
	ended, inGroup := false, false

	return records(ctx, step, func(r *Record) error {
		continues := inGroup
		inGroup = r.Group != nil || r.More != nil

		switch {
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
func FromFile(records Records) Source {
	return func(p *plan) streamcopy.Source { return fileSource{records, p} }
}

type fileSource struct {
	records Records
	plan    *plan
}

func (f fileSource) FindChanges(ctx context.Context, p *streamcopy.Plan) error {
	now := time.Now()
	expiry := make(map[*streamcopy.Stream]time.Time) // events older than this time have expired since the export
	groups := fileGroups{parked: make(map[string]*parked)}

	err := f.records.checked(ctx, p.Progress.Begin("checking the file"), func(r *Record) error {
		switch {
		case groups.add(f.plan, r):
		case r.State != nil && p.Selects(r.State.Stream):
			s := p.Changed(r.State.Stream)
			s.From, _ = r.State.state()
			s.First = r.State.First
			if m := streamcopy.RulesOf(s.From.Metadata); m.MaxAge > 0 {
				expiry[s] = time.Unix(now.Unix()-m.MaxAge, int64(now.Nanosecond()))
			}
		case r.State != nil:
			p.SawName(r.State.Stream)
		case r.Other != nil:
			p.SawName(r.Other.Stream)
			p.Others[r.Other.Stream] = *r.Other
			p.OthersKnown = true
		case r.End != nil:
			p.ChecksLinks = r.End.ChecksLinks
			if !p.OthersKnown {
				p.NoteText("the file does not list users or default ACLs; if the old server had any, create them on the target")
			}
		case r.Event != nil && p.Selects(r.Event.Stream):
			s := p.ByName[r.Event.Stream]
			s.From.IsKey = s.From.IsKey || r.Event.Type == streamcopy.ErasedKeyType
			p.Saw(s, r.Event)
			if r.Event.Number == s.First && r.Event.Created.Before(expiry[s]) {
				s.First++
				p.Note(streamcopy.NoteExpired, s.Name)
			}
		}
		return nil
	})

	groups.finish(f.plan)
	return err
}

func (f fileSource) Events(ctx context.Context, p *streamcopy.Plan, yield func(*streamcopy.Stream, *eventstore.Event) error) error {
	var failed error
	err := f.records(ctx, nil, func(r *Record) error {
		name := r.Delete
		if r.Event != nil {
			name = r.Event.Stream
		}
		if s := p.ByName[name]; s != nil && s.InRound {
			failed = yield(s, r.Event)
		}
		return failed
	})

	// Return the sink's original error, without the location in the file, because the file is not at fault.
	if failed != nil {
		return failed
	}
	return err
}

// ToFile returns a [Sink] that writes a new export file. write must finish the file when it receives the [End] record,
// because the sink then calls written to read the file back.
func ToFile(write func(*Record) error, written Records) Sink {
	return func(p *plan) streamcopy.Sink { return &fileSink{plan: p, add: write, written: written} }
}

type fileSink struct {
	plan    *plan
	add     func(*Record) error
	written Records
	counted End
}

func (*fileSink) Inspect(context.Context, *streamcopy.Plan) error       { return nil }
func (*fileSink) Check(context.Context, *streamcopy.Plan) error         { return nil }
func (*fileSink) BetweenRounds(context.Context, *streamcopy.Plan) error { return nil }
func (*fileSink) Finish(context.Context, *streamcopy.Plan) error        { return nil } // Store has written everything

func (t *fileSink) addStates(p *streamcopy.Plan) error {
	for _, s := range p.Round {
		t.counted.Streams++
		r := &State{Stream: s.Name, First: s.First, Last: s.From.Last, LastID: s.From.LastID}

		metadata := p.MetadataFor(s, &s.To)
		switch {
		case s.From.Hard:
			r.Deleted = "hard"
			metadata = nil
		case s.From.Soft:
			r.Deleted = "soft"
			metadata = s.From.Metadata
		}
		r.MetadataBase64 = metadata
		if utf8.Valid(metadata) {
			r.Metadata = string(metadata)
			r.MetadataBase64 = nil
		}

		if err := t.add(&Record{State: r}); err != nil {
			return err
		}
	}
	return nil
}

func (t *fileSink) Write(_ context.Context, p *streamcopy.Plan, _ *streamcopy.Stream, e *eventstore.Event) error {
	t.counted.Events++
	p.Progress.Step().Events.Add(1)
	p.Progress.Step().Done.Add(1)
	return t.add(&Record{Event: e})
}

func (t *fileSink) Remove(_ context.Context, _ *streamcopy.Plan, s *streamcopy.Stream) error {
	return t.add(&Record{Delete: s.Name})
}

func (t *fileSink) Store(ctx context.Context, p *streamcopy.Plan, events func() error) error {
	if err := t.addStates(p); err != nil {
		return err
	}

	if err := events(); err != nil {
		return err
	}
	for _, s := range p.Round {
		if s.Stored < s.From.Last {
			p.VerifyStream(s)
			return streamcopy.ErrIncomplete
		}
	}

	if err := t.addGroups(ctx, t.plan); err != nil {
		return err
	}
	for _, o := range p.Others.Sorted() {
		t.counted.Others++
		if err := t.add(&Record{Other: &o}); err != nil {
			return err
		}
	}

	_, protected := p.OpenedByDefaults(p.Round)
	t.counted.ChecksLinks = p.ChecksLinks && protected != ""
	return t.add(&Record{End: &t.counted})
}

func (t *fileSink) Verify(ctx context.Context, p *streamcopy.Plan) error {
	return t.written.checked(ctx, p.Progress.Begin("verifying"), func(r *Record) error {
		if r.State != nil {
			p.Entry(r.State.Stream).To, _ = r.State.state()
		} else if r.Event != nil {
			p.Entry(r.Event.Stream).Got += p.Hash(r.Event)
		}
		return nil
	})
}
