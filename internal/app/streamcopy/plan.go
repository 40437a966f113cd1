package streamcopy

import (
	"fmt"
	"hash/maphash"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Stream is what a run knows about one selected stream.
type Stream struct {
	Name     string
	From, To State   // in the source and in the sink
	First    int64   // the first event that can be read in the source, or from.last+1
	agreed   int64   // up to this number, earlier rounds have verified the stream
	largest  [2]Size // of the events of this round, by each of the measures
	Err      error   // why the stream is not copied

	Repeats    map[int64]*Repeat   // the event numbers that $all of the source has twice in this round
	deletedAt  eventstore.Position // of the delete in the source
	truncation int64               // the least $tb that the sink needs
	linkedBy   *Stream             // a stream with a link to this one, or nil
	deletes    bool                // the sink lacks the delete of the stream

	Known   bool // the source has the stream
	InRound bool
	index   int    // in the round
	start   int64  // this round compares the events from this number to from.last
	Stored  int64  // the last event that the sink has, or that is on its way there
	want    uint64 // the sum of the hashes of these events in the source
	Got     uint64 // the same in the sink
	same    bool   // the source has the last event of the sink
	waiting []eventstore.EventData

	prepared eventstore.ExpectedVersion // the version of the metadata in the sink, after prepare
}

// Size is the size of an event.
type Size struct{ data, metadata, eventType int32 }

func sizeOf(e *eventstore.Event) Size {
	return Size{int32(len(e.Data)), int32(len(e.Metadata)), int32(len(e.Type))} // #nosec G115 -- a frame and a line have at most 64 MiB
}

func (s Size) bytes() int { return int(s.data) + int(s.metadata) + int(s.eventType) }

// total returns the size as servers count it: with two bytes for each character of the type.
func (s Size) total() int { return s.bytes() + int(s.eventType) }

// measure records the size of an event.
func (s *Stream) measure(e *eventstore.Event) {
	for i, measure := range measures {
		if size := sizeOf(e); measure(size) > measure(s.largest[i]) {
			s.largest[i] = size
		}
	}
}

// compares reports whether this round compares the event with a number.
func (s *Stream) compares(number int64) bool {
	return s.InRound && number >= s.start && number <= s.From.Last
}

// missing returns how many fillers and events the sink lacks.
func (s *Stream) missing() (fillers, events int64) {
	if s.From.Hard {
		return 0, 0
	}
	return max(s.First-s.To.Last-1, 0), max(s.From.Last+1-max(s.First, s.To.Last+1), 0)
}

// failed reports whether the stream is not copied. The report has the reason.
func (s *Stream) failed() bool { return s.Err != nil }

// fail records the first reason why the stream is not copied.
func (s *Stream) fail(format string, args ...any) {
	if s.Err == nil {
		s.Err = fmt.Errorf("copy %q: %w", s.Name, fmt.Errorf(format, args...))
	}
}

// Plan is the state of a run.
type Plan struct {
	Options
	sequences

	From     Source
	To       Sink
	toServer *ServerSink // To, or what it extends. It is nil for a file

	// A source that has groups sets these.
	HasGroups       bool
	SummarizeGroups func(*Report)

	ByName  map[string]*Stream
	streams []*Stream // in the order in which the source has them
	Round   []*Stream // those that have changed in the source since the last round
	notes   scope.Notes
	seed    maphash.Seed

	UpTo        eventstore.Position // the end of the round in the log of the source
	Others      Others              // of the source
	OthersKnown bool                // a stream that is not in others does not exist. A file may be older than these records
	target      Others              // the same of the sink
	blind       bool                // the user may not read $all of the sink, so its fillers are not known
	unmatched   []string            // the excluded names that nothing has matched yet
	ChecksLinks bool                // see Server.checksLinks. It is about the source
	linked      []*Stream           // those with linkedBy
	refusals    []error             // the reasons against the whole run
}

// Selects reports whether the job copies a stream.
func (p *Plan) Selects(name string) bool {
	return p.ByName[name] != nil || p.Select.Has(name)
}

// refuse records a reason why the run must not write any further.
func (p *Plan) refuse(err error) { p.refusals = append(p.refusals, err) }

// Entry returns the entry of a stream, which it makes if there is none.
func (p *Plan) Entry(name string) *Stream {
	s := p.ByName[name]
	if s == nil {
		s = &Stream{Name: strings.Clone(name), From: NoStream, To: NoStream, agreed: -1}
		p.ByName[s.Name] = s
	}
	return s
}

// Changed returns the entry of a stream that has changed in the source, and adds it to the round.
func (p *Plan) Changed(name string) *Stream {
	s := p.Entry(name)
	if !s.InRound {
		if !s.Known {
			s.Known, p.streams = true, append(p.streams, s)
			if kind := scope.KindOf(name); kind.Note != "" && p.Select.All() {
				p.Note(kind.Note, name)
			}
		}
		s.InRound, s.index, s.same, s.want, s.Got, s.largest, s.Repeats = true, len(p.Round), false, 0, 0, [2]Size{}, nil
		p.Round = append(p.Round, s)
	}
	return s
}

// sawLink records a link between two streams. Of the streams with links to one, it keeps one without an access list, if it
// knows one.
func (p *Plan) sawLink(from, to *Stream) {
	if to.linkedBy == nil {
		p.linked = append(p.linked, to)
	}
	if to.linkedBy == nil || from.From.Metadata == nil {
		to.linkedBy = from
	}
}

// Saw records what the plan has to say about an event of the source.
func (p *Plan) Saw(s *Stream, e *eventstore.Event) {
	s.measure(e)
	if e.Type == LinkType {
		if _, to, _ := strings.Cut(string(e.Data), "@"); scope.KindOf(to).Fate == scope.Projected {
			p.Note(noteLinks, s.Name)
		} else if target := p.ByName[to]; target != nil && target != s {
			p.sawLink(s, target)
		}
	}
	if e.Number == 0 && strings.Contains(string(e.Metadata), `"$causedBy"`) && streammeta.Values(e.Metadata)["$v"] != "" {
		p.Note(noteEmitted, s.Name)
	}
}
