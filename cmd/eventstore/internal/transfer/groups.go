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
	Handled *Handled            `json:"handled,omitempty"` // for $all or a projection's stream; nil at the start
	Where   *groupconfig.Filter `json:"where,omitempty"`   // for $all
	// Parked maps the numbers of parked messages that point into a projection's stream to the links that they point to.
	Parked map[int64]*ParkedLink `json:"parked,omitempty"`
}

// group is a consumer group (a persistent subscription) that is being copied, with its state in the source.
type group struct {
	Group // its Handled and Parked fields stay nil; the fields below have that data

	// How far the group has read in $all or a projection's stream. The first field is set when copying from a server,
	// and the second when importing a file. Both are zero if the group is still at the start of its stream.
	at      eventstore.Checkpoint
	handled *handledSet

	parked *parked // the messages that consumers failed to handle (dead letters); nil if there are none to copy
	err    error   // why the group cannot be copied

	mayHaveReplayed bool // consumers may still be retrying parked messages, which the copy would lose
}

// hasProgress reports whether a group on $all or on a projection's stream is past the start.
func (g *group) hasProgress() bool { return !g.at.IsStart() || g.handled != nil }

// groupKey returns the name by which servers identify a group.
func groupKey(stream, name string) string { return stream + "::" + name }

func (g *Group) key() string { return groupKey(g.Stream, g.Name) }

// groupStream returns the name of one of a group's own streams, such as its checkpoint stream.
func groupStream(key, suffix string) string { return groupconfig.Prefix + key + suffix }

// mayBeOfGroup reports whether name could be an internal stream, such as the checkpoint stream, of a group that is
// being copied. Such names contain "STREAM::GROUP". Both parts can contain "::" too, so it tries every split.
func (p *plan) mayBeOfGroup(name string) bool {
	key, ok := strings.CutPrefix(name, groupconfig.Prefix)
	for i := 0; ok && i < len(key); i++ {
		if strings.HasPrefix(key[i:], "::") && p.Select.HasGroupsOf(key[:i]) {
			return true
		}
	}
	return false
}

// wantsParked reports whether the named stream holds a group's parked (failed) messages and is selected for copying.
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

// noteOrphan warns the user that a stream is not copied, because it holds data of a consumer group that does not exist.
// It stays silent about streams that the user has excluded, and about our own bookkeeping streams.
func (p *plan) noteOrphan(name string) {
	isRecord := strings.HasSuffix(name, groupconfig.CopiedSuffix) || strings.HasSuffix(name, groupconfig.WhereSuffix)
	if isRecord || scope.Matches(p.Select.Exclude, name) {
		return
	}

	hasNoGroupKey := !strings.Contains(name, "::")
	if p.mayBeOfGroup(name) || (p.Select.All() && hasNoGroupKey) {
		p.NoteEach(noteGroupOrphans, name)
	}
}

// fail marks the group as impossible to copy, and keeps the first error as the reason. A nil err does nothing.
func (g *group) fail(err error) {
	if g.err == nil {
		g.err = err
	}
}

// summarizeGroups adds the number of copied groups, and their errors and notes, to the report.
func (p *plan) summarizeGroups(r *streamcopy.Report) {
	for _, g := range p.groups {
		switch {
		case g.err != nil && p.InUse:
			// The target is already live, so report a failed group as a warning, not an error. That way, copying the
			// streams succeeds even if the user may not create groups, or the target runs no projections yet.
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

// groupsByStream returns the groups on streams whose positions differ between servers, such as $all. It returns one
// list per stream, and omits the groups that cannot be copied.
func (p *plan) groupsByStream() (lists [][]*group) {
	list := make(map[string]int)
	for _, g := range p.groups {
		if g.err != nil || !scope.Renumbered(g.Stream) {
			continue
		}
		if _, known := list[g.Stream]; !known {
			list[g.Stream] = len(lists)
			lists = append(lists, nil)
		}
		lists[list[g.Stream]] = append(lists[list[g.Stream]], g)
	}
	return lists
}
