package transfer

import (
	"fmt"
	"hash/maphash"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// stream is what a run knows about one selected stream.
type stream struct {
	name     string
	from, to state   // in the source and in the sink
	first    int64   // the first event that can be read in the source, or from.last+1
	agreed   int64   // up to this number, earlier rounds have verified the stream
	largest  [2]size // of the events of this round, by each of the measures
	err      error   // why the stream is not copied

	repeats    map[int64]*repeat   // the event numbers that $all of the source has twice in this round
	deletedAt  eventstore.Position // of the delete in the source
	truncation int64               // the least $tb that the sink needs
	linkedBy   *stream             // a stream with a link to this one, or nil
	deletes    bool                // the sink lacks the delete of the stream

	known   bool // the source has the stream
	inRound bool
	index   int    // in the round
	start   int64  // this round compares the events from this number to from.last
	stored  int64  // the last event that the sink has, or that is on its way there
	want    uint64 // the sum of the hashes of these events in the source
	got     uint64 // the same in the sink
	same    bool   // the source has the last event of the sink
	waiting []eventstore.EventData

	prepared eventstore.ExpectedVersion // the version of the metadata in the sink, after prepare
}

// size is the size of an event.
type size struct{ data, metadata, eventType int32 }

func sizeOf(e *eventstore.Event) size {
	return size{int32(len(e.Data)), int32(len(e.Metadata)), int32(len(e.Type))} // #nosec G115 -- a frame and a line have at most 64 MiB
}

func (s size) bytes() int { return int(s.data) + int(s.metadata) + int(s.eventType) }

// total returns the size as servers count it: with two bytes for each character of the type.
func (s size) total() int { return s.bytes() + int(s.eventType) }

// measure records the size of an event.
func (s *stream) measure(e *eventstore.Event) {
	for i, measure := range measures {
		if size := sizeOf(e); measure(size) > measure(s.largest[i]) {
			s.largest[i] = size
		}
	}
}

// compares reports whether this round compares the event with a number.
func (s *stream) compares(number int64) bool {
	return s.inRound && number >= s.start && number <= s.from.last
}

// missing returns how many fillers and events the sink lacks.
func (s *stream) missing() (fillers, events int64) {
	if s.from.hard {
		return 0, 0
	}
	return max(s.first-s.to.last-1, 0), max(s.from.last+1-max(s.first, s.to.last+1), 0)
}

// failed reports whether the stream is not copied. The report has the reason.
func (s *stream) failed() bool { return s.err != nil }

// fail records the first reason why the stream is not copied.
func (s *stream) fail(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf("copy %q: %w", s.name, fmt.Errorf(format, args...))
	}
}

// plan is the state of a run.
type plan struct {
	*Job
	groupPlan
	sequences

	byName  map[string]*stream
	streams []*stream // in the order in which the source has them
	round   []*stream // those that have changed in the source since the last round
	notes   []*note
	seed    maphash.Seed

	upTo        eventstore.Position // the end of the round in the log of the source
	others      others              // of the source
	othersKnown bool                // a stream that is not in others does not exist. A file may be older than these records
	target      others              // the same of the sink
	blind       bool                // the user may not read $all of the sink, so its fillers are not known
	unmatched   []string            // the excluded names that nothing has matched yet
	checksLinks bool                // see Server.checksLinks. It is about the source
	linked      []*stream           // those with linkedBy
	refusals    []error             // the reasons against the whole run
}

// selects reports whether the job copies a stream.
func (p *plan) selects(name string) bool {
	return p.byName[name] != nil || p.Select.Has(name)
}

// refuse records a reason why the run must not write any further.
func (p *plan) refuse(err error) { p.refusals = append(p.refusals, err) }

// entry returns the entry of a stream, which it makes if there is none.
func (p *plan) entry(name string) *stream {
	s := p.byName[name]
	if s == nil {
		s = &stream{name: strings.Clone(name), from: noStream, to: noStream, agreed: -1}
		p.byName[s.name] = s
	}
	return s
}

// changed returns the entry of a stream that has changed in the source, and adds it to the round.
func (p *plan) changed(name string) *stream {
	s := p.entry(name)
	if !s.inRound {
		if !s.known {
			s.known, p.streams = true, append(p.streams, s)
			if kind := scope.KindOf(name); kind.Note != "" && p.Select.All() {
				p.note(kind.Note, name)
			}
		}
		s.inRound, s.index, s.same, s.want, s.got, s.largest, s.repeats = true, len(p.round), false, 0, 0, [2]size{}, nil
		p.round = append(p.round, s)
	}
	return s
}

// sawLink records a link between two streams. Of the streams with links to one, it keeps one without an access list, if it
// knows one.
func (p *plan) sawLink(from, to *stream) {
	if to.linkedBy == nil {
		p.linked = append(p.linked, to)
	}
	if to.linkedBy == nil || from.from.metadata == nil {
		to.linkedBy = from
	}
}

// saw records what the plan has to say about an event of the source.
func (p *plan) saw(s *stream, e *eventstore.Event) {
	s.measure(e)
	if e.Type == linkType {
		if _, to, _ := strings.Cut(string(e.Data), "@"); scope.KindOf(to).Fate == scope.Projected {
			p.note(noteLinks, s.name)
		} else if target := p.byName[to]; target != nil && target != s {
			p.sawLink(s, target)
		}
	}
	if e.Number == 0 && strings.Contains(string(e.Metadata), `"$causedBy"`) && streammeta.Values(e.Metadata)["$v"] != "" {
		p.note(noteEmitted, s.name)
	}
}
