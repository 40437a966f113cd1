package verify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const (
	noteGroupLater = "groups have changed in the source since they were copied; stop their consumers and rerun the command"
	noteGroupRuns  = "groups have saved a checkpoint on the target that differs from the source's; if that was only a test, " +
		"delete them on the target and rerun the copy"
	noteGroupOnly     = "some groups exist only on the target"
	noteGroupPosition = "the positions of these groups were not verified, because "
	noteGroupCategory = "the positions of these groups were compared by the default rule of $by_category, because "
)

type groupKey struct{ stream, name string }

func keyOf(g *groupconfig.Group) groupKey { return groupKey{g.Stream, g.Name} }

func (k groupKey) String() string { return fmt.Sprintf("group %q of %q", k.name, k.stream) }

func (k groupKey) parked() string {
	return groupconfig.Prefix + k.stream + "::" + k.name + groupconfig.ParkedSuffix
}

// creation records where the log and the stream ended when a consumer group was created. We need it for a group that
// subscribes "from the end" and has no checkpoint yet.
type creation struct {
	position eventstore.Position
	last     int64 // the number of the stream's last event when the group was created
	exact    bool  // false if the group may be older than this, because a scavenge erased some history
}

// creations tracks when each group was created, as we read successive versions of a server's group configuration.
type creations struct {
	next int64 // the number of the configuration event that we expect to read next
	of   map[groupKey]creation
}

// recordGroups records when each consumer group was created. The event r lists all groups that existed when it was
// written. A group that was missing from the previous such list is taken to be created at r's position.
func (v *Verifier) recordGroups(d *side, r *eventstore.ResolvedEvent) error {
	groups, err := groupconfig.Decode(r.Event)
	if err != nil {
		return &readError{d, err}
	}

	before, now := cmp.Or(d.creations[r.Event.Stream], new(creations)), &creations{r.Event.Number + 1, make(map[groupKey]creation)}
	for i := range groups {
		key := keyOf(&groups[i])
		c, known := before.of[key]
		if !known {
			c = creation{position: r.Position, last: -1, exact: r.Event.Number == before.next}
			if s := v.byName[key.stream]; s != nil {
				c.last = s.in[d.index].last
			}
		}
		now.of[key] = c
	}

	d.creations[strings.Clone(r.Event.Stream)] = now
	return nil
}

func (d *side) creationOf(key groupKey) (creation, bool) {
	for _, list := range d.creations {
		if c, known := list.of[key]; known {
			return c, true
		}
	}
	return creation{}, false
}

// readGroups returns a server's groups on the streams that are selected for verification.
func (v *Verifier) readGroups(ctx context.Context, d *side) ([]groupconfig.Group, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	groups, err := groupconfig.Read(ctx, d.client)
	if err != nil {
		return nil, &readError{d, err}
	}
	return slices.DeleteFunc(groups, func(g groupconfig.Group) bool { return !v.Select.HasGroupsOf(g.Stream) }), nil
}

// groupSnapshot captures a group's state. We compare two snapshots to find out whether the group changed in between.
type groupSnapshot struct {
	settings string
	// These are the last event numbers of three streams: the group's checkpoints, its parked (dead-lettered) messages,
	// and the metadata of those messages, which changes when they are replayed.
	checkpoint, parked, replay int64
}

func (d *side) readSnapshot(ctx context.Context, g *groupconfig.Group) (s groupSnapshot, err error) {
	s.settings = fmt.Sprint(g.Settings, g.From, g.Filter)
	parked := keyOf(g).parked()
	last := map[string]*int64{groupconfig.CheckpointStream(g.Stream, g.Name): &s.checkpoint, parked: &s.parked, streammeta.Prefix + parked: &s.replay}
	err = parallel.Each(ctx, len(last), slices.Collect(maps.Keys(last)), func(ctx context.Context, stream string) (err error) {
		_, *last[stream], err = d.readLast(ctx, stream)
		return err
	})
	return s, err
}

// RememberGroups records the state of the source's groups. Call it before the last round of a copy, so that
// [Verifier.After] can distinguish a group that has changed since then from one that was copied incorrectly. If it is
// not called or fails, every difference counts as an incorrect copy. It is safe to call concurrently with After.
func (v *Verifier) RememberGroups(ctx context.Context) {
	if !v.Groups {
		return
	}

	groups, err := v.readGroups(ctx, v.from)
	if err != nil {
		return
	}
	snapshots := make([]groupSnapshot, len(groups))
	err = parallel.Range(ctx, maxSmallReads, len(groups), func(ctx context.Context, i int) (err error) {
		snapshots[i], err = v.from.readSnapshot(ctx, &groups[i])
		return err
	})
	if err != nil {
		return
	}

	byKey := make(map[groupKey]groupSnapshot, len(groups))
	for i := range groups {
		byKey[keyOf(&groups[i])] = snapshots[i]
	}
	v.remembered.Store(&byKey)
}

// group holds the state and the result of comparing one of the source's groups with its copy.
type group struct {
	groupKey

	in       [2]*groupconfig.Group // the configuration on each server; nil if the target lacks the group
	resume   [2]resumePoint
	problem  *problem // how the copy's settings or parked messages differ from the original's, or nil
	skipped  string   // names an event that the group has yet to handle, but that its copy would skip
	repeated string   // names an event that the group has handled, but that its copy would deliver again
}

// compareGroups compares the settings, positions and parked messages of the groups on both servers. Its cost depends on
// the number of groups and parked messages.
func (v *Verifier) compareGroups(ctx context.Context, r *Report) error {
	if !v.Groups {
		return nil
	}

	var stored [2][]groupconfig.Group
	err := parallel.Each(ctx, 2, []*side{v.from, v.to}, func(ctx context.Context, d *side) (err error) {
		stored[d.index], err = v.readGroups(ctx, d)
		return err
	})
	if err != nil {
		return v.handleGroupsError(r, err)
	}

	r.Groups = len(stored[source])
	groups, byKey := make([]*group, r.Groups), make(map[groupKey]*group)
	for i := range groups {
		g := &group{groupKey: keyOf(&stored[source][i])}
		g.in[source] = &stored[source][i]
		groups[i] = g
		byKey[g.groupKey] = g
	}
	for i := range stored[target] {
		key := keyOf(&stored[target][i])
		s := v.byName[key.stream]
		isOnSourceStream := s != nil && s.inSource
		isOnComparedStream := isOnSourceStream || scope.OfServer(key.stream)

		switch {
		case byKey[key] != nil:
			byKey[key].in[target] = &stored[target][i]
		case v.standalone && isOnComparedStream:
			v.add(r, key.String(), differs("it exists only on the target; delete it there, or pass --no-groups"))
		default:
			v.notes.Add(noteGroupOnly, key.String())
		}
	}

	err = parallel.Each(ctx, maxParallelGroups, groups, func(ctx context.Context, g *group) (err error) {
		g.problem, err = v.compareGroup(ctx, g)
		if err != nil {
			g.problem, err = rejectionProblem(err)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := v.comparePositionsInLog(ctx, groups); err != nil {
		return err
	}

	for _, g := range groups {
		if err := v.addGroup(ctx, r, g); err != nil {
			return err
		}
	}
	return nil
}

// maxParallelGroups limits how many groups we compare concurrently.
const maxParallelGroups = 64

// handleGroupsError decides whether a server's refusal to list its consumer groups counts as a problem. It does if
// we know that the source has a group that should have been copied. Otherwise, the user only gets a note.
func (v *Verifier) handleGroupsError(r *Report, err error) error {
	p, err := rejectionProblem(err)
	for _, list := range v.from.creations {
		for key := range list.of {
			if v.Select.HasGroupsOf(key.stream) {
				v.add(r, "the list of groups", p)
				return err
			}
		}
	}

	if err == nil {
		v.notes.Add("the source has no groups, and the target's groups were not verified, because "+p.text, "")
	}
	return err
}

func (v *Verifier) compareGroup(ctx context.Context, g *group) (*problem, error) {
	from, to := g.in[source], g.in[target]
	switch {
	case to == nil:
		return behind("it is missing from the target"), nil
	case from.Filter.String() != to.Filter.String():
		return differs("its filter is %s on the target but "+
			"%s in the source", cmp.Or(to.Filter.String(), "none"), cmp.Or(from.Filter.String(), "none")), nil
	}

	want, got := reflect.ValueOf(effective(from)), reflect.ValueOf(effective(to))
	for i := range want.NumField() {
		if !want.Field(i).Equal(got.Field(i)) {
			return differs("its setting %s is %#v on the target but "+
				"%#v in the source", want.Type().Field(i).Tag.Get("json"), got.Field(i), want.Field(i)), nil
		}
	}

	if p, err := v.findResumePoints(ctx, g); p != nil || err != nil {
		return p, err
	}
	return v.compareParked(ctx, g)
}

// effective normalizes a group's settings, so that values with the same meaning compare as equal.
func effective(g *groupconfig.Group) groupconfig.Settings {
	const never = math.MaxInt32
	s := g.Settings
	s.ResolveLinks = s.ResolveLinks && g.Filter == nil // the copy command turns this off for filtered groups
	s.MessageTimeout = cmp.Or(s.MessageTimeout, never)
	s.CheckpointAfter = cmp.Or(s.CheckpointAfter, never)
	return s
}

// addGroup reports how a consumer group differs between the two servers, if it does. If normal use of the group
// explains the difference, the user is only told about it, and the verification does not fail.
func (v *Verifier) addGroup(ctx context.Context, r *Report, g *group) error {
	p, harmless := g.problem, false
	switch {
	case p != nil:
	case g.skipped != "":
		p = differs("on the target it would skip %s, which it has not handled in the source; if only a test has used it on the target, "+
			"delete it there", g.skipped)
	case g.repeated != "" && g.resume[source].exact:
		p = behind("on the target it would receive %s again, which it has already handled in the source", g.repeated)
		harmless = true
	default:
		return nil
	}

	// A copy does not overwrite a checkpoint that the group has saved on the target, so the position may differ. A
	// filtered group saves one even without a consumer, so tolerate its repeats in a standalone verification too.
	isFilteredRepeat := harmless && g.in[target].Filter != nil
	if g.problem == nil && g.resume[target].stored && (!v.standalone || isFilteredRepeat) {
		v.notes.Add(noteGroupRuns, g.String())
		return nil
	}

	if remembered := v.remembered.Load(); remembered != nil && p.kind != isUnreadable {
		now, err := v.from.readSnapshot(ctx, g.in[source])
		if err != nil {
			return err
		}

		before := (*remembered)[g.groupKey]
		parkedChanged := before.parked != now.parked || before.replay != now.replay
		explainedByParking := g.problem != nil && parkedChanged
		explainedByProgress := harmless && before.checkpoint != now.checkpoint
		explained := before.settings != now.settings || explainedByProgress || explainedByParking
		if explained && (harmless || !v.Stopped) {
			v.notes.Add(noteGroupLater, g.String())
			return nil
		}
		if explained {
			p = behind("%s; it changed in the source during the last round", p.text)
		}
	}

	v.add(r, g.String(), p)
	return nil
}
