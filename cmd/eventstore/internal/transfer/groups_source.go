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
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// FromServer returns a [Source] that reads from a server. The user needs permission to read $all.
func FromServer(s streamcopy.Server) Source {
	return func(p *plan) streamcopy.Source {
		f := &serverSource{
			ServerSource: streamcopy.FromServer(s),
			plan:         p,
			lists:        make(map[string][]*listedGroup),
			streams:      make(map[string]*sourceStream),
			repeats:      make(map[eventRef]streamcopy.Repeat),
		}
		f.SawOfGroups = func(r *eventstore.ResolvedEvent) error { return f.recordGroupEvent(p, r) }
		return f
	}
}

// serverSource reads streams and consumer groups from the server that is being copied. It never takes a group's state
// from a later moment than the events. Otherwise, a checkpoint could point to an event that was not copied.
type serverSource struct {
	*streamcopy.ServerSource

	plan    *plan
	lists   map[string][]*listedGroup      // the current groups, by the system stream in which the server saves them
	streams map[string]*sourceStream       // the streams that hold a group's checkpoint or parked messages, by name
	repeats map[eventRef]streamcopy.Repeat // event numbers that one stream used twice, after an interrupted append

	listsRead map[string]int64 // the last version read of each list of groups, to detect groups created since then
}

func (f *serverSource) FindChanges(ctx context.Context, streams *streamcopy.Plan) error {
	if err := f.readHidden(ctx, f.plan); err != nil {
		return err
	}
	if err := f.ServerSource.FindChanges(ctx, streams); err != nil {
		return err
	}
	return f.collectGroups(ctx, f.plan)
}

// listedGroup is one entry in the source server's list of groups.
type listedGroup struct {
	groupconfig.Group

	*creation
}

// creation records when a consumer group was created. Say a group was told to start at the end of its stream. Until it
// saves a checkpoint, only its time of creation tells us where that end was.
type creation struct {
	number   int64               // the version of the server's list of groups in which the group first appeared
	position eventstore.Position // the position in $all at which the group was created
	next     int64               // the stream's next event number when the group was created, or -1 if unknown
}

// sourceStream describes a stream in which the source server keeps a group's checkpoint or its parked messages.
type sourceStream struct {
	parked // the group's parked messages, which we load only if they are to be copied

	checkpoint string              // the group's latest saved checkpoint, unparsed, or "" if there is none
	position   eventstore.Position // the position of the last event, or zero if unknown
	err        error               // why the stream cannot be read
}

var listStreams = []string{groupconfig.Stream, groupconfig.StreamOfAll}

func (f *serverSource) groupStream(name string) *sourceStream {
	if f.streams[name] == nil {
		f.streams[strings.Clone(name)] = &sourceStream{parked: *newParked()}
	}
	return f.streams[name]
}

func (s *sourceStream) setCheckpoint(r *eventstore.ResolvedEvent) {
	s.checkpoint = ""
	s.position = r.Position
	if e := r.Event; e != nil && (e.Type == groupconfig.CheckpointType || e.Type == groupconfig.SystemCheckpointType) {
		s.checkpoint = string(e.Data)
	}
}

// readHidden reads the checkpoints and parked messages that a scan of $all does not show. Call it before choosing how
// far to copy the log. Otherwise, a checkpoint could point past the last copied event.
func (f *serverSource) readHidden(ctx context.Context, p *plan) error {
	startsWithAll := func(name string) bool { return strings.HasPrefix(name, eventstore.AllStreams) }
	maySelectAll := p.Select.All() || startsWithAll(p.Select.Category) || slices.ContainsFunc(p.Select.Streams, startsWithAll)
	if !p.copiesGroups || !maySelectAll {
		return nil
	}

	last := make([]eventstore.ResolvedEvent, len(listStreams))
	err := streamcopy.EachIndex(ctx, len(last), func(ctx context.Context, i int) (err error) {
		last[i], err = f.Last(ctx, listStreams[i])
		return err
	})
	if errors.Is(err, eventstore.ErrAccessDenied) { // newGroup reports the error for each affected group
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
			if key := groupKey(g.Stream, g.Name); p.Select.HasGroupsOf(g.Stream) && groupconfig.IsOfGroupOnAll(groupStream(key, groupconfig.CheckpointSuffix)) {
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
		// Read the checkpoint first. A server parks a message before it moves the checkpoint past it, so this order
		// misses no message.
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
			s.err = err
			err = nil
		}
		return err
	})
}

// recordGroupEvent records a group-related event that the scan found in $all, such as a checkpoint or a parked message.
func (f *serverSource) recordGroupEvent(p *plan, r *eventstore.ResolvedEvent) error {
	name, isMetadata := streamcopy.StreamOf(r.Event)
	switch {
	case slices.Contains(listStreams, r.Event.Stream):
		return f.listGroups(p, r)
	case slices.Contains(listStreams, name), groupconfig.IsOfGroupOnAll(name):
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

// listGroups updates our list of consumer groups from r, an event in which the server saved its complete list. For each
// new group, it also records when the group was created.
func (f *serverSource) listGroups(p *plan, r *eventstore.ResolvedEvent) error {
	stored, err := groupconfig.Decode(r.Event)
	if err != nil {
		return err
	}

	before := make(map[string]*creation)
	for _, g := range f.lists[r.Event.Stream] {
		before[groupKey(g.Stream, g.Name)] = g.creation
	}

	list := make([]*listedGroup, len(stored))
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
		list[i] = &listedGroup{g, c}
	}
	f.lists[strings.Clone(r.Event.Stream)] = list
	return nil
}

// collectGroups rebuilds p.groups, the consumer groups to copy, from what we have read from the source server so far.
func (f *serverSource) collectGroups(ctx context.Context, p *plan) error {
	f.saveRepeats(p)

	p.groups = nil
	var stored []*listedGroup // stored[i] is the list entry of p.groups[i]
	owned := make(map[string]bool)
	for _, list := range listStreams {
		for _, l := range f.lists[list] {
			g, count := f.newGroup(p, list, l), len(p.groups)
			owned[groupStream(g.key(), groupconfig.CheckpointSuffix)] = true
			owned[groupStream(g.key(), groupconfig.ParkedSuffix)] = true
			p.addGroup(g)
			if len(p.groups) > count {
				stored = append(stored, l)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(f.streams)) {
		if s := f.streams[name]; !owned[name] && !groupconfig.IsOfGroupOnAll(name) && s.FirstByRules() <= s.Last {
			p.noteOrphan(name)
		}
	}

	err := streamcopy.EachIndex(ctx, len(stored), func(ctx context.Context, i int) error {
		g := p.groups[i]
		if g.err != nil {
			return nil //nolint:nilerr // g.err fails only this group, and is reported with it
		}
		if err := g.tolerate(f.resolveStart(ctx, p, g, stored[i])); err != nil {
			return err
		}
		return g.tolerate(f.checkReplayed(ctx, g))
	})
	if err != nil {
		return err
	}

	return f.readLinks(ctx, p)
}

// checkReplayed refuses to copy a group whose consumers are still retrying parked messages. These have already left the
// parked stream, so the copy would lose them. If the server cannot tell us, the user only gets a warning.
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

	if !private.Session(f.Client).Protocol().GroupInfo {
		g.mayHaveReplayed = true
		return nil
	}
	current, infoErr := groupconfig.Current(ctx, f.Client, g.Stream, g.Name, f.CallOptions())
	if current != nil && current.Unfinished > 0 {
		g.fail(fmt.Errorf("%w, so a copy would lose them; let a worker finish them on the source, and rerun the command", err))
	}
	return infoErr
}

// newGroup combines a consumer group's settings with the checkpoint and parked messages read from the source server.
func (f *serverSource) newGroup(p *plan, list string, l *listedGroup) *group {
	g := &group{Group: Group{Settings: l.Settings, Where: l.Filter}, at: l.From}
	if l.Err != nil {
		g.fail(fmt.Errorf("%w; exclude %s and create the group yourself", l.Err, g.Stream))
	}

	name := groupStream(g.key(), groupconfig.CheckpointSuffix)
	s := f.streams[name]
	switch last, read := f.listsRead[list]; {
	case !groupconfig.IsOfGroupOnAll(name):
	case !read:
		g.fail(fmt.Errorf("read its checkpoint: %w; connect to the source as an admin", eventstore.ErrAccessDenied))
	case l.number > last:
		// We read the checkpoint before this group was created. Ignore it, as it may be from an older group.
		return g
	case s != nil && s.err != nil:
		g.fail(fmt.Errorf("read its checkpoint and its parked messages: %w", s.err))
	}

	if parked := groupStream(g.key(), groupconfig.ParkedSuffix); f.streams[parked] != nil && p.wantsParked(parked) {
		g.parked = &f.streams[parked].parked
	}

	if s == nil || s.checkpoint == "" {
		return g
	}
	if !groupconfig.IsOfGroupOnAll(name) && s.FirstByRules() > s.Last { // the checkpoint's stream was truncated or deleted
		return g
	}

	at, err := storedCheckpoint(s.checkpoint)
	if err == nil && !at.IsStart() {
		g.at = at
		err = checkKind(g.Stream, at)
	}

	if position, inLog := at.Position(); err == nil && inLog {
		// Reject a checkpoint beyond the end of the log, but leave some slack. The log can end with internal events
		// that reads do not return, and a filtered group can save its checkpoint at one of those.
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

// storedCheckpoint parses the data of a checkpoint event. The value -1 means that nothing was handled, and yields
// Start.
func storedCheckpoint(data string) (eventstore.Checkpoint, error) {
	if strings.HasPrefix(strings.TrimLeft(data, `"C:`), "-1") {
		return eventstore.Start, nil
	}
	return ParseCheckpoint(data)
}

// hiddenTail is our allowance, in bytes, for internal events at the end of the log, which reads do not return. If the
// true end is unknown, we accept a checkpoint up to this far beyond the last event that we can read.
const hiddenTail = 64 << 20

func badCheckpoint(g *group, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; delete the group in the source, or exclude %s", err, g.Stream)
}

// resolveStart works out exactly where a consumer group resumes on the source server. For example, "start at the end"
// means the end when the group was created. The result goes into g.Next for an ordinary stream, or else into g.at.
func (f *serverSource) resolveStart(ctx context.Context, p *plan, g *group, l *listedGroup) error {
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
		} else if s := p.ByName[g.Stream]; s != nil && s.From.Hard && number >= math.MaxInt32 {
			g.Next = s.From.Last + 1 // a hard delete has a huge event number, so resume after the last real event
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
		if err != nil {
			return err
		}
		g.fail(badCheckpoint(g, checkEnd(g.Stream, g.at, end)))
	}
	return nil
}

// firstLinkAfter searches a stream of links for the first one that points to an event after the given position in $all.
// It returns that link's number. If a link does not record its event's position, we assume that it is after.
func (f *serverSource) firstLinkAfter(ctx context.Context, stream string, at eventstore.Position) (int64, error) {
	page, err := f.Page(ctx, stream, eventstore.End, 1, eventstore.Backward())
	low, high := int64(0), page.Last+1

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

// saveRepeats remembers which event numbers a stream has used twice, as can happen after an interrupted append.
func (f *serverSource) saveRepeats(p *plan) {
	for _, s := range p.Round {
		for number, repeat := range s.Repeats {
			f.repeats[eventRef{kind: refEvent, stream: s.Name, number: number}] = *repeat
		}
	}
}

// isFromInterruptedAppend reports whether e, or the event it links to, is left over from a failed append. If a leader
// fails in mid-append, the first events can stay in $all without joining their stream. We do not copy those.
func (f *serverSource) isFromInterruptedAppend(p *plan, e *entry, ref eventRef) bool {
	s := p.ByName[ref.stream]
	if ref.kind != refEvent || s == nil || !s.Known || s.From.Hard {
		return false
	}

	repeat, repeated := f.repeats[ref]
	if !repeated {
		return ref.number > s.From.Last
	}
	o := originOf(&e.ResolvedEvent)
	return !repeat.IsShown(o.id, o.position)
}
