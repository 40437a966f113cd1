package transfer

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
)

// stream is what a run knows about one selected stream.
type stream struct {
	name     string
	from, to state // in the source and in the sink
	first    int64 // the first event that can be read in the source, or from.last+1
	agreed   int64 // up to this number, earlier rounds have verified the stream
	largest  size  // of the events of this round
	err      error // why the stream is not copied

	inRound  bool
	start    int64  // this round compares the events from this number to from.last
	stored   int64  // the last event that the sink has, or that is on its way there
	want     uint64 // the sum of the hashes of these events in the source
	got      uint64 // the same in the sink
	same     bool   // the source has the last event of the sink
	prepared bool   // the sink has the metadata and the fillers
	waiting  []eventstore.EventData
}

// size is the size of an event.
type size struct{ data, rest int32 }

func sizeOf(e *eventstore.Event) size {
	return size{int32(len(e.Data)), int32(len(e.Metadata) + len(e.Type))} // #nosec G115 -- a frame and a line have at most 64 MiB
}

func (s size) total() int { return int(s.data) + int(s.rest) }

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

// fail records the first reason why the stream is not copied.
func (s *stream) fail(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf("copy %q: %w", s.name, fmt.Errorf(format, args...))
	}
}

// plan is the state of a run.
type plan struct {
	*Job
	byName  map[string]*stream
	streams []*stream // in the order in which the source has them
	round   []*stream // those that have changed in the source since the last round
	groups  []*group
	notes   []*note
	seed    maphash.Seed
}

// selects reports whether the job copies a stream.
func (p *plan) selects(name string) bool {
	return p.byName[name] != nil || p.Select.has(name) || p.Groups && p.Select.hasParked(name)
}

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
		if !s.prepared { // only a stream of an earlier round is prepared
			p.streams = append(p.streams, s)
		}
		s.inRound, s.prepared, s.same, s.want, s.got, s.largest = true, false, false, 0, 0, size{}
		p.round = append(p.round, s)
	}
	return s
}

// saw records what the plan has to say about an event of the source.
func (p *plan) saw(s *stream, e *eventstore.Event) {
	if size := sizeOf(e); size.total() > s.largest.total() {
		s.largest = size
	}
	if e.Type == linkType {
		if _, to, _ := strings.Cut(string(e.Data), "@"); matches(projectionStreams, to) {
			p.note(noteLinks, s.name)
		}
	}
	if e.Number == 0 && strings.Contains(string(e.Metadata), `"$causedBy"`) && keysOf(e.Metadata)["$v"] != nil {
		p.note(noteEmitted, s.name)
	}
}

// hash returns a hash of everything that a copy keeps of an event.
func (p *plan) hash(e *eventstore.Event) uint64 {
	var h maphash.Hash
	h.SetSeed(p.seed)
	var buffer [48]byte
	head := append(buffer[:0], e.ID[:]...)
	for _, n := range []int64{e.Number, int64(len(e.Type)), int64(len(e.Data))} {
		head = binary.AppendVarint(head, n)
	}
	if head = append(head, 0); e.JSON {
		head[len(head)-1] = 1
	}
	_, _ = h.Write(head)
	_, _ = h.WriteString(e.Type)
	_, _ = h.Write(e.Data)
	_, _ = h.Write(e.Metadata)
	return h.Sum64()
}

// What a user should know about a copy that succeeds.
const (
	noteSettings    = "the default access lists of the server are not copied: set them on the target, or its own defaults apply"
	noteUsers       = "users are not copied: create them on the target"
	noteProjections = "projections and their streams are not copied: create them on the target"
	noteEmitted     = "a projection has written these streams, and they are copied: exclude them if it will run on the target"
	noteLinks       = "links point into streams of projections, whose event numbers can differ on the target"
	noteMaxAge      = "$maxAge counts from the time of the copy, because an event gets the time at which it is stored"
	noteKept        = "the target keeps events that the source has deleted, or its own metadata, because programs may use it already"
	noteOthers      = "the target has streams that the source does not have, which stay"
	noteExpired     = "events have expired since the export, and are left out"
	noteGroupRuns   = "a group exists on the target already, and stays as it is"
	noteGroupRepeat = "a group gets some events again, because their order differs on the target"
	noteGroupLeft   = "a group is not copied"
)

// note is a text with the names of the first streams or groups that it is about.
type note struct {
	text  string
	names []string
	more  bool
}

func (p *plan) note(text, name string) {
	i := slices.IndexFunc(p.notes, func(n *note) bool { return n.text == text })
	if i < 0 {
		i, p.notes = len(p.notes), append(p.notes, &note{text: text})
	}
	switch n := p.notes[i]; {
	case slices.Contains(n.names, name):
	case len(n.names) < 3:
		n.names = append(n.names, strings.Clone(name))
	default:
		n.more = true
	}
}

func (n *note) String() string {
	names := fmt.Sprintf("%q", n.names)
	if names = strings.ReplaceAll(names[1:len(names)-1], `" "`, `", "`); n.more {
		names += " and more"
	}
	return n.text + " (" + names + ")"
}
