package transfer

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// Group is a persistent subscription group and the place where it resumes, as stored in export files.
type Group struct {
	groupconfig.Settings

	Next    int64               `json:"next,omitempty"`    // for a stream that is copied: the number of the next event
	Handled *Handled            `json:"handled,omitempty"` // for $all and the stream of a projection. nil for their start
	Where   *groupconfig.Filter `json:"where,omitempty"`   // for $all
	// Parked maps the numbers of parked messages that point into a projection's stream to the links that they point to.
	Parked map[int64]*ParkedLink `json:"parked,omitempty"`
}

// group is what a run knows about a group of the source.
type group struct {
	Group // without Handled and Parked

	// For $all and the stream of a projection, a server has the checkpoint at, and a file has handled. Both are zero for the start.
	at      eventstore.Checkpoint
	handled *handledSet

	parked *parked // may be nil
	err    error   // why it is not copied

	mayHaveReplayed bool // the source cannot be asked whether replayed messages wait
}

// hasProgress reports whether a group on $all or on a projection's stream is past the start.
func (g *group) hasProgress() bool { return !g.at.IsStart() || g.handled != nil }

// groupKey returns the name under which servers know a group.
func groupKey(stream, name string) string { return stream + "::" + name }

func (g *Group) key() string { return groupKey(g.Stream, g.Name) }

// groupStream returns the name of a stream of the group with a key.
func groupStream(key, suffix string) string { return groupconfig.Prefix + key + suffix }

// mayBeOfGroup reports whether the name of a stream can be that of a stream of a selected group. Streams and groups can both
// have :: in their names, so only the list of groups tells for sure.
func (p *plan) mayBeOfGroup(name string) bool {
	key, ok := strings.CutPrefix(name, groupconfig.Prefix)
	for i := 0; ok && i < len(key); i++ {
		if strings.HasPrefix(key[i:], "::") && p.Select.HasGroupsOf(key[:i]) {
			return true
		}
	}
	return false
}

// wantsParked reports whether a run keeps the messages in a stream.
func (p *plan) wantsParked(name string) bool {
	return p.copiesGroups && strings.HasSuffix(name, groupconfig.ParkedSuffix) && !scope.Matches(p.Select.Exclude, name) && p.mayBeOfGroup(name)
}

const (
	noteGroupsOff    = "groups are skipped, along with their checkpoints and parked messages"
	noteGroupOrphans = "these streams do not belong to any group and are not copied"
	noteGroupRuns    = "a group is in use on the target, so it keeps its position there; if that was only a test, " +
		"delete it on the target and rerun the command"
	noteGroupTaken   = "a group already exists on the target, and is updated with the settings and position from the source"
	noteGroupExtra   = "groups that exist only on the target are left unchanged"
	noteGroupRemoved = "groups that an earlier run copied have since been deleted in the source, so they are deleted on the target too"
	noteGroupRepeat  = "a group will receive some events again, because their order differs on the target or the source no longer lists them"
	noteGroupLeft    = "a group is not copied"
	noteGroupReplay  = "replayed messages that no worker has finished are lost in a copy, and TCP does not show them; " +
		"check that eventstore groups info shows a lag of 0 on the source"
	noteGroupLinks = "this export is from an older release and does not record which events these groups' parked messages point to, " +
		"so a replay may deliver different events; export again, or check the messages before you replay them"
)

// addGroup adds a group of the source to the plan, if it is selected.
func (p *plan) addGroup(g *group) {
	p.SawName(g.Stream)
	p.SawName(groupStream(g.key(), groupconfig.ParkedSuffix))
	switch {
	case !p.Select.HasGroupsOf(g.Stream):
	case !p.copiesGroups:
		p.NoteEach(noteGroupsOff, g.key())
	default:
		if scope.OfServer(g.Stream) && !scope.Renumbered(g.Stream) {
			g.fail(fmt.Errorf("its stream has different events on the target; exclude %s and create the group yourself", g.Stream))
		}
		if g.parked != nil {
			g.parked.expire()
		}
		p.groups = append(p.groups, g)
		p.HasGroups = true
	}
}

// noteOrphan names a stream with content whose name is like that of a stream of a group, but which no group has.
func (p *plan) noteOrphan(name string) {
	isRecord := strings.HasSuffix(name, groupconfig.CopiedSuffix) || strings.HasSuffix(name, groupconfig.WhereSuffix)
	if !isRecord && !scope.Matches(p.Select.Exclude, name) &&
		(p.mayBeOfGroup(name) || p.Select.All() && !strings.Contains(name, "::")) {
		p.NoteEach(noteGroupOrphans, name)
	}
}

// fail records the first reason why the group is not copied. err may be nil.
func (g *group) fail(err error) {
	if g.err == nil {
		g.err = err
	}
}

func (p *plan) summarizeGroups(r *streamcopy.Report) {
	for _, g := range p.groups {
		switch {
		case g.err != nil && p.InUse: // the streams can move with fewer permissions, and before the projections of the target run
			r.Notes = append(r.Notes, fmt.Sprintf("%s: %v (%q)", noteGroupLeft, g.err, g.key()))
		case g.err != nil:
			r.Errors = append(r.Errors, fmt.Errorf("copy group %q of %q: %w", g.Name, g.Stream, g.err))
		default:
			if g.mayHaveReplayed {
				r.Notes = append(r.Notes, fmt.Sprintf("%s (%q)", noteGroupReplay, g.key()))
			}
			r.Groups++
			if g.Where != nil {
				r.Notes = append(r.Notes, fmt.Sprintf("group %q of %s has a server-side filter (%s) and may have lost events: %s",
					g.Name, g.Stream, g.Where, groupconfig.FilterRisk))
			}
		}
	}
}

// groupsByStream returns the groups that can be copied and whose streams have other numbers in a copy, in lists for each stream.
func (p *plan) groupsByStream() (lists [][]*group) {
	list := make(map[string]int)
	for _, g := range p.groups {
		if g.err != nil || !scope.Renumbered(g.Stream) {
			continue
		}
		if _, known := list[g.Stream]; !known {
			list[g.Stream], lists = len(lists), append(lists, nil)
		}
		lists[list[g.Stream]] = append(lists[list[g.Stream]], g)
	}
	return lists
}
