package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/persistent"
)

// groupCopy is what a server that is the sink has under the name of a group.
type groupCopy struct {
	stream, name string

	group      *groupconfig.Group // nil if it does not exist
	checkpoint bool               // it has stored one
	moved      bool               // the checkpoint is beyond the start. With some settings, a server stores one without any progress
	parked     *parked
	record     copyRecord
	recorded   bool // a run has written the record
	inspected  bool

	stored  *parked // the messages of the source that storeParked has stored last
	changes [2]int  // their changes, and those of parked, at that time
}

// copyRecord is the data of the last event in the stream with groupconfig.CopiedSuffix. A run writes it before each change, so
// that a later one can tell what runs have done from what users and consumers have done.
type copyRecord struct {
	Source       uuid.UUID `json:"source,omitzero"` // the id of the first event in $all of the source. A file has none
	Starts       []string  `json:"starts"`          // the start of the group before and after the change
	FirstParked  int64     `json:"firstParked"`     // the $tb of the parked messages
	LastParked   int64     `json:"lastParked"`      // the number of the last one
	LastParkedID uuid.UUID `json:"lastParkedId,omitzero"`
}

const copyRecordType = "$copiedGroup"

func (c *groupCopy) streamOf(suffix string) string {
	return groupStream(groupKey(c.stream, c.name), suffix)
}

// inspectGroup reads what the server has of a group.
func (t *serverSink) inspectGroup(ctx context.Context, c *groupCopy) error {
	reads := []func(context.Context) error{
		func(ctx context.Context) error {
			return c.parked.read(ctx, t.Server, c.streamOf(groupconfig.ParkedSuffix))
		},
		func(ctx context.Context) error {
			last, err := t.Last(ctx, c.streamOf(groupconfig.CheckpointSuffix))
			c.checkpoint, c.moved = last.Event != nil, false
			if c.checkpoint && c.group != nil {
				at, invalid := storedCheckpoint(string(last.Event.Data))
				c.moved = invalid != nil || !at.IsStart() && !ordering.Before(at, c.group.From) || c.group.From.IsEnd()
			}
			return err
		},
		func(ctx context.Context) error {
			last, err := t.Last(ctx, c.streamOf(groupconfig.CopiedSuffix))
			c.record = copyRecord{LastParked: -1}
			c.recorded = last.Event != nil && last.Event.Type == copyRecordType && json.Unmarshal(last.Event.Data, &c.record) == nil
			return err
		},
		func(ctx context.Context) error {
			if c.group == nil || !t.Client.Transport().Protocol().GroupInfo {
				return nil
			}
			ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
			defer cancel()
			current, err := groupconfig.Current(ctx, t.Client, c.stream, c.name, t.CallOptions())
			c.group.Busy = current != nil && current.Busy
			return err
		},
	}
	err := streamcopy.EachIndex(ctx, len(reads), func(ctx context.Context, i int) error { return reads[i](ctx) })
	c.inspected = err == nil
	return err
}

func (t *serverSink) writeRecord(ctx context.Context, c *groupCopy) error {
	c.record.Source, c.recorded = t.source, true
	_, err := t.AppendOne(ctx, c.streamOf(groupconfig.CopiedSuffix), eventstore.Any, eventstore.JSONEvent(copyRecordType, &c.record))
	return err
}

// ours reports whether a run has created the group.
func (c *groupCopy) ours() bool {
	return c.group != nil && slices.Contains(c.record.Starts, c.group.From.String())
}

// used reports whether consumers have left traces in the group. A group with a filter stores checkpoints without any.
func (c *groupCopy) used(source *parked) bool {
	if c.group != nil && c.moved && (c.group.Filter == nil || c.group.Busy) {
		return true
	}
	k := c.parked
	if first := streamcopy.RulesOf(k.Metadata).TruncateBefore; c.group != nil && !k.Soft && !k.Copied && first > c.record.FirstParked {
		return true // a replay has hidden messages
	}
	unrecorded := k.messages[k.find(c.record.LastParked+1):]
	if len(unrecorded) == 0 || c.recorded || source == nil {
		return len(unrecorded) > 0
	}
	// Earlier releases wrote no record. They kept the numbers.
	return slices.ContainsFunc(unrecorded, func(m *message) bool {
		i := source.find(m.number)
		return i == len(source.messages) || source.messages[i].ID != m.ID
	})
}

// forTarget returns the settings for the copy of a group.
func (g *group) forTarget() groupconfig.Settings {
	s := g.Settings
	if s.MessageTimeout == 0 { // it is no limit for some servers, and has passed at once for the others
		s.MessageTimeout = math.MaxInt32
	}
	s.Strategy = cmp.Or(s.Strategy, string(persistent.StrategyDispatchToSingle))
	s.ResolveLinks = s.ResolveLinks && g.Where == nil // a server would deliver each new event once more for each link to it
	return s
}

// equals reports whether the group has the settings and the filter for a group of the source.
func (c *groupCopy) equals(g *group) bool {
	return (c.group.Settings == g.forTarget() || c.group.Settings == g.Settings) && c.group.Filter.String() == g.Where.String()
}

// action is what a run does with the group of the sink that has the name of a group of the source.
type action int

const (
	create  action = iota // also if it exists and must be updated
	replace               // delete it first, because an update cannot do it
	keep                  // consumers or programs use it
)

// decide returns what to do with the group, or why it cannot become a copy of a group of the source.
func (t *serverSink) decide(p *plan, c *groupCopy, g *group) (action, error) {
	const remedy = "; delete the group on the target if you do not need it, or exclude its stream"
	used := c.used(g.parked)
	if c.group == nil {
		if used || c.checkpoint && !c.recorded {
			return keep, errors.New("the target has a leftover checkpoint or parked messages for a group with this name; " +
				"delete these streams on the target")
		}
		return create, nil
	}
	// A group with a filter can store a checkpoint at any time, and then ignores the start of an update.
	fixed := c.checkpoint || c.group.Filter.String() != g.Where.String() || g.Where != nil && c.ours() ||
		g.Strategy == pinnedByCorrelation && !t.Client.Transport().Protocol().UpdatesAnyStrategy
	switch {
	case p.InUse:
		return keep, nil
	case !used && !fixed:
		return create, nil
	case !used && !c.group.Busy && c.ours():
		return replace, nil
	case !used && !c.group.Busy:
		return keep, errors.New("the target has a group with this name that cannot be updated and is not known to come from an earlier copy" + remedy)
	case !c.equals(g):
		return keep, errors.New("consumers have used it on the target, where it has different settings or a different filter" + remedy)
	case used && !c.hasParkedOf(g):
		return keep, errors.New("consumers have used it on the target, and the source has parked other messages since then" + remedy)
	}
	return keep, nil
}

// hasParkedOf reports whether the group has, or had, the last parked message of the source.
func (c *groupCopy) hasParkedOf(g *group) bool {
	if g.parked == nil || len(g.parked.messages) == 0 {
		return true
	}
	id := g.parked.messages[len(g.parked.messages)-1].ID
	wasCopiedLast := id == c.record.LastParkedID && c.parked.Last >= c.record.LastParked
	return wasCopiedLast || slices.ContainsFunc(c.parked.messages, func(m *message) bool { return m.ID == id })
}
