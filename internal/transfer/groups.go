package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/groupconfig"
	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/internal/scope"
	"github.com/goeventstore/eventstore/persistent"
)

// Group is a group and the place where it continues. Export files have it in this form.
type Group struct {
	groupconfig.Settings

	Next    int64               `json:"next,omitempty"`    // for a stream that is copied: the number of the next event
	Handled *Handled            `json:"handled,omitempty"` // for $all and the stream of a projection. nil for their start
	Where   *groupconfig.Filter `json:"where,omitempty"`   // for $all
}

// groupPlan is what a run knows about the groups.
type groupPlan struct {
	groups []*group
}

// groupSource is what a server that is the source has of its groups.
type groupSource struct {
	lists       map[string][]*group // the groups in each stream that stores groups
	checkpoints map[string]string   // the last one in each stream with checkpoints of a group
}

// groupSink is what a server that is the sink has of its groups.
type groupSink struct{}

const (
	noteGroupRuns   = "a group exists on the target already, and stays as it is"
	noteGroupRepeat = "a group gets some events again, because their order differs on the target"
	noteGroupLeft   = "a group is not copied"
)

// hasParked reports whether a stream has the parked messages of a selected group.
func (p *plan) hasParked(name string) bool {
	key, ok := strings.CutPrefix(name, groupconfig.Prefix)
	of, _, _ := strings.Cut(key, "::")
	return ok && p.Groups && strings.HasSuffix(name, groupconfig.ParkedSuffix) && p.Select.HasGroupsOf(of) && !scope.Matches(p.Select.Exclude, name)
}

// sawOfGroups records an event of a stream of the groups in $all.
func (f *serverSource) sawOfGroups(p *plan, r *eventstore.ResolvedEvent) error {
	if f.lists == nil {
		f.lists, f.checkpoints = make(map[string][]*group), make(map[string]string)
	}
	switch name := r.Event.Stream; {
	case !p.Groups:
	case name == groupconfig.Stream, name == groupconfig.StreamOfAll:
		return f.listGroups(p, r)
	case strings.HasSuffix(name, groupconfig.CheckpointSuffix):
		f.noteCheckpoint(r.Event)
	}
	return nil
}

// surveyGroups sets the groups of the plan at the end of a survey.
func (f *serverSource) surveyGroups(_ context.Context, p *plan) error {
	p.groups = append(append([]*group{}, f.lists[groupconfig.Stream]...), f.lists[groupconfig.StreamOfAll]...)
	return nil
}

func (*serverSink) followGroups(context.Context, *plan) error { return nil }

func (p *plan) summarizeGroups(r *Report) {
	for _, g := range p.groups {
		if g.err != nil {
			r.Errors = append(r.Errors, fmt.Errorf("copy the group %q of %q: %w", g.Name, g.Stream, g.err))
			continue
		}
		if r.Groups++; g.Where != nil {
			r.Notes = append(r.Notes, fmt.Sprintf("the group %q of %s has a server-side filter (%s), and may have lost events: %s",
				g.Name, g.Stream, g.Where, groupconfig.FilterRisk))
		}
	}
}

// group is what a run knows about a group.
type group struct {
	Group

	start   eventstore.Checkpoint // in its settings
	created eventstore.Position   // of the oldest event in groupconfig.Stream that has it
	last    int64                 // the last event of its stream at that time
	err     error                 // why it is not copied
}

// ParseCheckpoint parses the text of a checkpoint. A number or a position alone is that of the last handled event.
func ParseCheckpoint(text string) (c eventstore.Checkpoint, err error) {
	text = strings.Trim(strings.TrimSpace(text), `"`)
	if c.UnmarshalText([]byte(text)) != nil && c.UnmarshalText([]byte("after "+text)) != nil {
		return c, fmt.Errorf("a checkpoint is the number or the position of the last handled event, such as 41 or C:100/P:100, got %.50q", text)
	}
	return c, nil
}

func newGroup(stored *groupconfig.Group) *group {
	g := &group{Group: Group{Settings: stored.Settings, Where: stored.Filter}, start: stored.From}
	if stored.Err != nil {
		g.err = fmt.Errorf("%w: exclude %s, and create the group yourself", stored.Err, g.Stream)
	}
	if scope.OfServer(g.Stream) && !scope.Renumbered(g.Stream) {
		g.err = errors.New("its stream belongs to the server and is not copied: exclude the stream, and create the group yourself")
	}
	return g
}

// listGroups records an event that has all groups. A group that the event before had too keeps its time of creation.
func (f *serverSource) listGroups(p *plan, r *eventstore.ResolvedEvent) error {
	stored, err := groupconfig.Decode(r.Event)
	if err != nil {
		return err
	}
	before := make(map[string]*group)
	for _, g := range f.lists[r.Event.Stream] {
		before[g.checkpoints()] = g
	}
	var list []*group
	for i := range stored {
		if !p.Select.HasGroupsOf(stored[i].Stream) {
			continue
		}
		g := newGroup(&stored[i])
		if g.created, g.last = r.Position, -1; before[g.checkpoints()] != nil {
			g.created, g.last = before[g.checkpoints()].created, before[g.checkpoints()].last
		} else if s := p.byName[g.Stream]; s != nil {
			g.last = s.from.last
		}
		list = append(list, g)
	}
	f.lists[strings.Clone(r.Event.Stream)] = list
	return nil
}

// checkpoints returns the name of the stream with the checkpoints of the group.
func (g *Group) checkpoints() string {
	return groupconfig.CheckpointStream(g.Stream, g.Name)
}

// noteCheckpoint records an event of a stream with the checkpoints of a group. The source takes them from the same part
// of the log as the events, so that no group is ahead of the copy.
func (f *serverSource) noteCheckpoint(e *eventstore.Event) {
	if name, isMetadata := streamOf(e); !isMetadata {
		f.checkpoints[strings.Clone(name)] = string(e.Data)
	} else if m := rulesOf(e.Data); m.SoftDeleted() {
		delete(f.checkpoints, name)
	}
}

func (f *serverSource) locate(ctx context.Context, p *plan) error {
	for _, g := range p.groups {
		at := g.start
		if text, found := f.checkpoints[g.checkpoints()]; found && g.err == nil && !strings.Contains(text, "-") {
			at, g.err = ParseCheckpoint(text)
		}
		number, _ := at.Number()
		switch {
		case g.err != nil, at.IsStart():
		case scope.Renumbered(g.Stream) && at.IsEnd(): // it has begun at the end, and nothing since is known to be handled
			g.Handled, g.err = f.handledInLog(ctx, g.Stream, eventstore.AfterPosition(g.created), &p.Select)
		case scope.Renumbered(g.Stream):
			g.Handled, g.err = f.handled(ctx, g.Stream, at, &p.Select)
		case at.IsEnd():
			g.Next = g.last + 1
		case at.Exclusive():
			g.Next = number + 1
		default:
			g.Next = number
		}
		if ctx.Err() != nil {
			return pause.ContextError(ctx, nil)
		}
	}
	return nil
}

func (g *Group) settings() persistent.Settings {
	s := admin.GroupSettings{
		ResolveLinks: g.ResolveLinks, StartFrom: g.Next, MessageTimeout: time.Duration(g.MessageTimeout) * time.Millisecond,
		ExtraStatistics: g.Statistics, MaxRetries: g.MaxRetries, LiveBuffer: g.LiveBuffer, Buffer: g.Buffer, ReadBatch: g.ReadBatch,
		CheckpointAfter: time.Duration(g.CheckpointAfter) * time.Millisecond, MinCheckpoint: g.CheckpointMin,
		MaxCheckpoint: g.CheckpointMax, MaxSubscribers: g.MaxSubscribers, Strategy: g.Strategy,
	}.ForCreate()
	s.Where = g.Where.Where()
	return s
}

// checkGroups finds the groups that the sink cannot take.
func (t *serverSink) checkGroups(_ context.Context, p *plan) error {
	for _, g := range p.groups {
		if g.Stream == eventstore.AllStreams && !t.Client.Transport().GRPC() {
			g.err = errors.New("only gRPC can create a group on $all: connect to the target with kurrentdb://, or exclude $all")
		}
	}
	return nil
}

func (t *serverSink) addGroups(ctx context.Context, p *plan) error {
	if len(p.groups) == 0 {
		return nil
	}
	step := p.begin("creating groups")
	step.Total.Store(int64(len(p.groups)))
	if err := p.From.locate(ctx, p); err != nil {
		return err
	}
	for _, g := range p.groups {
		if s := p.byName[g.Stream]; s != nil && s.err != nil {
			g.err = errors.New("its stream is not copied")
		}
		if g.err == nil {
			g.err = t.addGroup(ctx, p, g)
		}
		if step.Done.Add(1); ctx.Err() != nil {
			return pause.ContextError(ctx, nil)
		}
	}
	if p.InUse { // the streams can move with fewer rights, and before the projections of the target run
		p.groups = slices.DeleteFunc(p.groups, func(g *group) bool {
			if g.err != nil {
				p.note(fmt.Sprintf("%s: %v", noteGroupLeft, g.err), g.Stream+"::"+g.Name)
			}
			return g.err != nil
		})
	}
	return nil
}

// addGroup creates a group that begins where the source's has stopped. If an earlier run has created it, and it has no
// checkpoint yet, addGroup moves its beginning.
func (t *serverSink) addGroup(ctx context.Context, p *plan, g *group) error {
	key, settings := g.Stream+"::"+g.Name, g.settings()
	if own, err := t.last(ctx, g.checkpoints()); err != nil || own.Event != nil {
		if err == nil {
			p.note(noteGroupRuns, key)
		}
		return err
	}
	if g.Handled != nil {
		place, err := t.await(ctx, g.Stream, g.Handled, &p.Select, func(name string, number int64) (bool, error) {
			s := p.byName[name]
			return s != nil && s.err == nil && s.first <= number && number <= s.from.last, nil
		})
		if err != nil {
			return err
		}
		if settings.From = place.next; place.Repeated > 0 {
			p.note(noteGroupRepeat, key)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := persistent.Create(ctx, t.Client, g.Stream, g.Name, settings, t.calls())
	existed := errors.Is(err, persistent.ErrGroupExists)
	if existed && p.InUse {
		p.note(noteGroupRuns, key)
		return nil
	}
	if _, inLog := settings.From.Position(); inLog && settings.From.Exclusive() && err == nil {
		// A group on $all cannot begin after an event. But now the event that stores the group follows.
		err = t.read(ctx, g.Stream, settings.From, func(e *eventstore.ResolvedEvent) error {
			settings.From = eventstore.AtPosition(e.Position)
			return errEnough
		})
		if err != nil {
			return err
		}
	} else if !existed {
		return err
	}
	settings.Where = eventstore.Filter{}
	if err = persistent.Update(ctx, t.Client, g.Stream, g.Name, settings, t.calls()); errors.Is(err, errors.ErrUnsupported) {
		p.note(noteGroupRuns, key) // it begins earlier, which loses nothing
		return nil
	}
	return err
}
