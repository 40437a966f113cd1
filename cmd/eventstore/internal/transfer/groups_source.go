package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// FromServer returns a [Source] that reads from a server. The user needs permission to read $all.
func FromServer(s streamcopy.Server) Source {
	return func(p *plan) streamcopy.Source {
		f := &serverSource{
			ServerSource: streamcopy.FromServer(s),
			plan:         p,
			lists:        make(map[string][]*listed),
			streams:      make(map[string]*sourceStream),
			twice:        make(map[eventRef]streamcopy.Repeat),
		}
		f.SawOfGroups = func(r *eventstore.ResolvedEvent) error { return f.sawOfGroups(p, r) }
		return f
	}
}

// serverSource is a server as the source, with its groups. It takes checkpoints and parked messages from the same part of the
// log as the events, or reads them before it, so that no group is ahead of the copy.
type serverSource struct {
	*streamcopy.ServerSource

	plan    *plan
	lists   map[string][]*listed           // the groups in each stream that stores groups
	streams map[string]*sourceStream       // the other streams of groups
	twice   map[eventRef]streamcopy.Repeat // the events that $all has more than once

	listsRead map[string]int64 // the last number of each list when the hidden streams were read
}

func (f *serverSource) FindChanges(ctx context.Context, streams *streamcopy.Plan) error {
	if err := f.readHidden(ctx, f.plan); err != nil {
		return err
	}
	if err := f.ServerSource.FindChanges(ctx, streams); err != nil {
		return err
	}
	return f.surveyGroups(ctx, f.plan)
}

// listed is a group in the list of a server.
type listed struct {
	groupconfig.Group

	*creation
}

// creation is the moment of the oldest list that has a group. A group that begins at the end and has no checkpoint continues
// there.
type creation struct {
	number   int64               // of the event with this list
	position eventstore.Position // of that event
	next     int64               // the next event in the stream of the group, or -1 if it is not known yet
}

// sourceStream is a stream of a group.
type sourceStream struct {
	parked // has messages only if the run wants them

	checkpoint string              // the data of the last event, if it is one
	position   eventstore.Position // of that event, or zero
	err        error               // why it cannot be read
}

// isHidden reports whether servers leave a stream of a group out of $all.
func isHidden(name string) bool {
	return strings.HasPrefix(name, groupconfig.Prefix+groupKey(eventstore.AllStreams, "")) &&
		(strings.HasSuffix(name, groupconfig.CheckpointSuffix) || strings.HasSuffix(name, groupconfig.ParkedSuffix))
}

var listStreams = []string{groupconfig.Stream, groupconfig.StreamOfAll}

func (f *serverSource) groupStream(name string) *sourceStream {
	if f.streams[name] == nil {
		f.streams[strings.Clone(name)] = &sourceStream{parked: *newParked()}
	}
	return f.streams[name]
}

func (s *sourceStream) setCheckpoint(r *eventstore.ResolvedEvent) {
	s.checkpoint, s.position = "", r.Position
	if e := r.Event; e != nil && (e.Type == groupconfig.CheckpointType || e.Type == groupconfig.SystemCheckpointType) {
		s.checkpoint = string(e.Data)
	}
}

// readHidden reads the checkpoints and the parked messages that are not in $all. It runs before a survey finds the end of
// the log.
func (f *serverSource) readHidden(ctx context.Context, p *plan) error {
	if !p.copiesGroups || !p.Select.All() && !slices.ContainsFunc(append([]string{p.Select.Category}, p.Select.Streams...), func(name string) bool {
		return strings.HasPrefix(name, eventstore.AllStreams)
	}) {
		return nil
	}
	last := make([]eventstore.ResolvedEvent, len(listStreams))
	err := streamcopy.EachIndex(ctx, len(last), func(ctx context.Context, i int) (err error) {
		last[i], err = f.Last(ctx, listStreams[i])
		return err
	})
	if errors.Is(err, eventstore.ErrAccessDenied) { // surveyGroups reports it for the groups that it concerns
		return nil
	}
	lists := make(map[string]int64)
	var keys []string
	for i := 0; err == nil && i < len(last); i++ {
		var stored []groupconfig.Group
		lists[listStreams[i]] = -1
		if last[i].Event != nil {
			lists[listStreams[i]] = last[i].Event.Number
			stored, err = groupconfig.Decode(last[i].Event)
		}
		for _, g := range stored {
			if key := groupKey(g.Stream, g.Name); p.Select.HasGroupsOf(g.Stream) && isHidden(groupStream(key, groupconfig.CheckpointSuffix)) {
				keys = append(keys, key)
				f.groupStream(groupStream(key, groupconfig.CheckpointSuffix))
				f.groupStream(groupStream(key, groupconfig.ParkedSuffix))
			}
		}
	}
	if err != nil {
		return err
	}
	f.listsRead = lists
	return streamcopy.EachIndex(ctx, len(keys), func(ctx context.Context, i int) error {
		// The checkpoint comes first, because it passes a message only after that is parked.
		name := groupStream(keys[i], groupconfig.CheckpointSuffix)
		s := f.streams[name]
		last, err := f.Last(ctx, name)
		s.setCheckpoint(&last)
		name = groupStream(keys[i], groupconfig.ParkedSuffix)
		if err == nil && p.wantsParked(name) {
			err = f.streams[name].read(ctx, f.Server, name)
		}
		s.err = nil
		if errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted) {
			s.err, err = err, nil
		}
		return err
	})
}

// sawOfGroups records an event of a stream of the groups in $all.
func (f *serverSource) sawOfGroups(p *plan, r *eventstore.ResolvedEvent) error {
	name, isMetadata := streamcopy.StreamOf(r.Event)
	switch {
	case slices.Contains(listStreams, r.Event.Stream):
		return f.listGroups(p, r)
	case slices.Contains(listStreams, name), isHidden(name):
	case p.wantsParked(name):
		f.groupStream(name).add(r.Event, isMetadata)
	default:
		s := f.groupStream(name)
		s.Apply(r.Event, isMetadata)
		if !isMetadata {
			s.setCheckpoint(r)
		}
	}
	return nil
}

// listGroups records an event that has all groups. A group that the event before had too keeps its time of creation.
func (f *serverSource) listGroups(p *plan, r *eventstore.ResolvedEvent) error {
	stored, err := groupconfig.Decode(r.Event)
	if err != nil {
		return err
	}
	before := make(map[string]*creation)
	for _, g := range f.lists[r.Event.Stream] {
		before[groupKey(g.Stream, g.Name)] = g.creation
	}
	list := make([]*listed, len(stored))
	for i, g := range stored {
		c := before[groupKey(g.Stream, g.Name)]
		if c == nil {
			c = &creation{number: r.Event.Number, position: r.Position}
			if s := p.ByName[g.Stream]; s != nil {
				c.next = s.From.Last + 1
			} else if scope.Renumbered(g.Stream) {
				c.next = -1
			}
		}
		list[i] = &listed{g, c}
	}
	f.lists[strings.Clone(r.Event.Stream)] = list
	return nil
}

// surveyGroups sets the groups of the plan at the end of a survey.
func (f *serverSource) surveyGroups(ctx context.Context, p *plan) error {
	f.keepRepeats(p)
	p.groups = nil
	var stored []*listed // for each group of the plan
	owned := make(map[string]bool)
	for _, list := range listStreams {
		for _, l := range f.lists[list] {
			g, count := f.newGroup(p, list, l), len(p.groups)
			owned[groupStream(g.key(), groupconfig.CheckpointSuffix)], owned[groupStream(g.key(), groupconfig.ParkedSuffix)] = true, true
			p.addGroup(g)
			if len(p.groups) > count {
				stored = append(stored, l)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.streams)) {
		if s := f.streams[name]; !owned[name] && !isHidden(name) && s.FirstByRules() <= s.Last {
			p.noteOrphan(name)
		}
	}
	err := streamcopy.EachIndex(ctx, len(stored), func(ctx context.Context, i int) error {
		if g := p.groups[i]; g.err == nil {
			return g.tolerate(errors.Join(f.locate(ctx, p, g, stored[i]), f.checkReplayed(ctx, g)))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return f.readLinks(ctx, p)
}

// checkReplayed refuses a group whose replayed messages wait, because a copy would not have them.
func (f *serverSource) checkReplayed(ctx context.Context, g *group) error {
	if g.parked == nil || g.parked.FirstByRules() <= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
	defer cancel()
	err := groupconfig.CheckReplayed(ctx, f.Client, &g.Settings, f.CallOptions())
	if !errors.Is(err, groupconfig.ErrReplayed) {
		return err
	}
	if !f.Client.Transport().Protocol().GroupInfo {
		g.mayHaveReplayed = true
		return nil
	}
	current, infoErr := groupconfig.Current(ctx, f.Client, g.Stream, g.Name, f.CallOptions())
	if current != nil && current.Unfinished > 0 {
		g.fail(fmt.Errorf("%w, so a copy would lose them; let a worker finish them on the source, and rerun the command", err))
	}
	return infoErr
}

// newGroup returns a group with its checkpoint in the source.
func (f *serverSource) newGroup(p *plan, list string, l *listed) *group {
	g := &group{Group: Group{Settings: l.Settings, Where: l.Filter}, at: l.From}
	if l.Err != nil {
		g.fail(fmt.Errorf("%w; exclude %s and create the group yourself", l.Err, g.Stream))
	}
	name := groupStream(g.key(), groupconfig.CheckpointSuffix)
	s := f.streams[name]
	switch last, read := f.listsRead[list]; {
	case !isHidden(name):
	case !read:
		g.fail(fmt.Errorf("read its checkpoint: %w; connect to the source as an admin", eventstore.ErrAccessDenied))
	case l.number > last: // it is newer than readHidden, which may have read an earlier group with its name
		return g
	case s != nil && s.err != nil:
		g.fail(fmt.Errorf("read its checkpoint and its parked messages: %w", s.err))
	}
	if parked := groupStream(g.key(), groupconfig.ParkedSuffix); f.streams[parked] != nil && p.wantsParked(parked) {
		g.parked = &f.streams[parked].parked
	}
	if s == nil || s.checkpoint == "" || !isHidden(name) && s.FirstByRules() > s.Last {
		return g
	}
	at, err := storedCheckpoint(s.checkpoint)
	if err == nil && !at.IsStart() {
		g.at, err = at, checkKind(g.Stream, at)
	}
	if position, inLog := at.Position(); err == nil && inLog {
		// A group with a filter can store the position of a hidden event, which may follow the last one of $all.
		end := max(p.UpTo.Commit, s.position.Commit)
		if s.position.Commit == 0 {
			end += hiddenTail
		}
		if position.Commit > end {
			err = checkEnd(g.Stream, at, eventstore.AfterPosition(p.UpTo))
		}
	}
	g.fail(badCheckpoint(g, err))
	return g
}

// storedCheckpoint parses the data of an event with a checkpoint. It returns Start for -1, which says that nothing is handled.
func storedCheckpoint(data string) (eventstore.Checkpoint, error) {
	if strings.HasPrefix(strings.TrimLeft(data, `"C:`), "-1") {
		return eventstore.Start, nil
	}
	return ParseCheckpoint(data)
}

// hiddenTail is how many bytes of hidden events may follow the last event of $all, if the server does not tell their positions.
const hiddenTail = 64 << 20

func badCheckpoint(g *group, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; delete the group in the source, or exclude %s", err, g.Stream)
}

// locate replaces the end in the checkpoint of a group, and sets Next for a stream that is copied.
func (f *serverSource) locate(ctx context.Context, p *plan, g *group, l *listed) error {
	number, _ := g.at.Number()
	switch {
	case g.at.IsStart():
	case g.Stream == eventstore.AllStreams:
		if g.at.IsEnd() {
			g.at = eventstore.AfterPosition(l.position)
		}
	case !scope.Renumbered(g.Stream):
		g.Next = number
		if g.at.IsEnd() {
			g.Next = l.next
		} else if s := p.ByName[g.Stream]; s != nil && s.From.Hard && number >= math.MaxInt32 { // it has handled the delete
			g.Next = s.From.Last + 1
		} else if g.at.Exclusive() && number < math.MaxInt64 {
			g.Next++
		}
		g.at = eventstore.Start
	case g.at.IsEnd():
		if l.next < 0 {
			next, err := f.firstLinkAfter(ctx, g.Stream, l.position)
			if err != nil {
				return err
			}
			l.next = next
		}
		g.at = eventstore.Start
		if l.next > 0 {
			g.at = eventstore.After(l.next - 1)
		}
	default:
		end, err := endOf(ctx, f.Server, g.Stream)
		if err == nil {
			g.fail(badCheckpoint(g, checkEnd(g.Stream, g.at, end)))
		}
		return err
	}
	return nil
}

// firstLinkAfter returns the number of the first link in the stream of a projection that is not for an event before a position.
func (f *serverSource) firstLinkAfter(ctx context.Context, stream string, at eventstore.Position) (int64, error) {
	end, err := endOf(ctx, f.Server, stream)
	low, high := int64(0), int64(0)
	if last, ok := end.Number(); ok && end.Exclusive() {
		high = last + 1
	}
	for err == nil && low < high {
		middle, later := low+(high-low)/2, true
		var e *entry
		e, err = firstAfter(ctx, f.Server, stream, eventstore.At(middle))
		if e != nil {
			o := originOf(&e.ResolvedEvent)
			later = !o.hasPosition || o.position.Compare(at) > 0
		}
		if later {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low, err
}

// keepRepeats remembers the events of the round that $all has more than once.
func (f *serverSource) keepRepeats(p *plan) {
	for _, s := range p.Round {
		for number, twice := range s.Repeats {
			f.twice[eventRef{kind: refEvent, stream: s.Name, number: number}] = *twice
		}
	}
}

// isCut reports whether an event of $all, or the event of a link, is the rest of a cut append. A copy does not have it.
func (f *serverSource) isCut(p *plan, e *entry, ref eventRef) bool {
	s := p.ByName[ref.stream]
	if ref.kind != refEvent || s == nil || !s.Known || s.From.Hard {
		return false
	}
	twice, repeated := f.twice[ref]
	if !repeated {
		return ref.number > s.From.Last
	}
	o := originOf(&e.ResolvedEvent)
	return !twice.IsShown(o.id, o.position)
}
