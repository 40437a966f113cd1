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
	Name         string
	From, To     State   // in the source and in the sink
	First        int64   // the first event that can be read in the source, or From.Last+1
	verifiedUpTo int64   // events up to this number are known to be copied correctly
	largest      [2]Size // for size limit checks: [0] is the event with the most data, [1] the largest in total
	Err          error   // why the stream is not copied

	Repeats    map[int64]*Repeat   // the event numbers that $all of the source has twice in this round
	deletedAt  eventstore.Position // where this stream's latest deletion is in the source's log
	truncation int64               // the copy must hide all events below this number
	linkedBy   *Stream             // a stream that has a link to this stream, or nil
	deletes    bool                // we still have to repeat the source's delete of this stream on the target

	Known      bool // the source has the stream
	InRound    bool
	index      int    // the stream's index in Plan.Round
	start      int64  // the first event number to compare between source and target
	Stored     int64  // the last event that the sink has, or that is on its way there
	want       uint64 // the sum of the hashes of the compared events in the source
	Got        uint64 // the sum of their hashes in the sink
	sameLastID bool   // the target's last event matches a source event by number and ID, so it is a copy
	waiting    []eventstore.EventData

	// prepared is the version of the stream's metadata on the target, once we have set the stream up for copying.
	prepared eventstore.ExpectedVersion
}

// Size is the size of an event.
type Size struct{ data, metadata, eventType int32 }

func sizeOf(e *eventstore.Event) Size {
	// #nosec G115 -- events come from network messages or lines of an export file, both limited to 64 MiB
	return Size{int32(len(e.Data)), int32(len(e.Metadata)), int32(len(e.Type))}
}

func (s Size) bytes() int { return int(s.data) + int(s.metadata) + int(s.eventType) }

// total returns an event's size as the server counts it, with two bytes per character of the event's type name.
func (s Size) total() int { return s.bytes() + int(s.eventType) }

// measure records the size of e if it is the stream's largest event so far.
func (s *Stream) measure(e *eventstore.Event) {
	for i, measure := range sizeMetrics {
		if size := sizeOf(e); measure(size) > measure(s.largest[i]) {
			s.largest[i] = size
		}
	}
}

func (s *Stream) compares(number int64) bool {
	return s.InRound && number >= s.start && number <= s.From.Last
}

// missing returns how many events the target still needs. Fillers are dummy events that take the place of deleted ones,
// so that the rest keep their numbers.
func (s *Stream) missing() (fillers, events int64) {
	if s.From.Hard {
		return 0, 0
	}
	return max(s.First-s.To.Last-1, 0), max(s.From.Last+1-max(s.First, s.To.Last+1), 0)
}

// failed reports whether we have given up on copying this stream.
func (s *Stream) failed() bool { return s.Err != nil }

// fail gives up on copying this stream. If it is called more than once, the first reason is kept.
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
	toServer *ServerSink // the server that To writes to; nil if To is a file

	// A source that has groups sets these.
	HasGroups       bool
	SummarizeGroups func(*Report)

	ByName  map[string]*Stream
	streams []*Stream // in the order in which the source has them
	Round   []*Stream // the streams that have changed in the source since the last round
	notes   scope.Notes
	seed    maphash.Seed

	UpTo          eventstore.Position // the end of the round in the log of the source
	Others        Others              // the source's system streams
	OthersKnown   bool                // Others is complete; an old export file may lack these streams
	target        Others              // the target's system streams
	cannotReadLog bool                // the target denies us access to $all, so we cannot see its deleted events
	unmatched     []string            // the exclusion patterns that no stream has matched yet
	ChecksLinks   bool                // the source checks the ACL of an event that is read through a link
	linked        []*Stream           // the streams that another stream links to
	rejections    []error             // the problems that block the whole run
}

// Selects reports whether the job copies a stream.
func (p *Plan) Selects(name string) bool {
	return p.ByName[name] != nil || p.Select.Has(name)
}

// reject records a problem that stops the whole copy, not just one stream.
func (p *Plan) reject(err error) { p.rejections = append(p.rejections, err) }

// Entry returns the entry of a stream, which it makes if there is none.
func (p *Plan) Entry(name string) *Stream {
	s := p.ByName[name]
	if s == nil {
		s = &Stream{Name: strings.Clone(name), From: NoStream, To: NoStream, verifiedUpTo: -1}
		p.ByName[s.Name] = s
	}
	return s
}

// Changed returns the entry of a stream that has changed in the source, and adds it to the round.
func (p *Plan) Changed(name string) *Stream {
	s := p.Entry(name)
	if s.InRound {
		return s
	}

	if !s.Known {
		s.Known = true
		p.streams = append(p.streams, s)
		if kind := scope.KindOf(name); kind.Note != "" && p.Select.All() {
			p.Note(kind.Note, name)
		}
	}

	s.InRound = true
	s.index = len(p.Round)
	s.sameLastID = false
	s.want = 0
	s.Got = 0
	s.largest = [2]Size{}
	s.Repeats = nil
	p.Round = append(p.Round, s)
	return s
}

// recordLink records that one stream points to an event in another. We check later that such links bypass no ACL.
func (p *Plan) recordLink(from, to *Stream) {
	if to.linkedBy == nil {
		p.linked = append(p.linked, to)
	}
	// Remember just one of the streams that link here, for a later check that links do not bypass ACLs. Prefer one
	// without metadata: it has no ACL of its own, so it is the most likely to leak.
	if to.linkedBy == nil || from.From.Metadata == nil {
		to.linkedBy = from
	}
}

// Saw examines an event of the source. It records its size and its link, and adds any notes for the user.
func (p *Plan) Saw(s *Stream, e *eventstore.Event) {
	s.measure(e)

	if e.Type == LinkType {
		if _, to, _ := strings.Cut(string(e.Data), "@"); scope.KindOf(to).Treatment == scope.Projected {
			p.Note(noteLinks, s.Name)
		} else if target := p.ByName[to]; target != nil && target != s {
			p.recordLink(s, target)
		}
	}

	if e.Number == 0 && strings.Contains(string(e.Metadata), `"$causedBy"`) && streammeta.Values(e.Metadata)["$v"] != "" {
		p.Note(noteEmitted, s.Name)
	}
}
