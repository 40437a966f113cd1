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
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/persistent"
)

// groupCopy is what the target server has stored for one consumer group. Even a deleted group can leave data there.
type groupCopy struct {
	stream, name string

	group         *groupconfig.Group // nil if the target has no such group
	hasCheckpoint bool               // the target has a stored checkpoint for the group
	// moved is true if the checkpoint is past the group's start. Merely having a checkpoint does not prove this,
	// because some settings make a server store one before the group has handled anything.
	moved     bool
	parked    *parked
	record    copyRecord
	recorded  bool // the record field has been saved on the target server, now or by an earlier copy
	inspected bool

	stored  *parked // the source's list of parked messages that we last copied; used to skip a repeat
	changes [2]int  // how often the source's and the target's parked messages had changed when we last synced them
}

// copyRecord is a log entry that we write to the target server before we change a consumer group there. If the copy is
// run again, the entry lets it tell our own changes from those that users and consumers have made.
type copyRecord struct {
	Source       uuid.UUID `json:"source,omitzero"` // the ID of the first event in the source's $all; zero for a file
	Starts       []string  `json:"starts"`          // the group's start position before and after the change
	FirstParked  int64     `json:"firstParked"`     // the $tb of the stream of parked messages
	LastParked   int64     `json:"lastParked"`      // the event number of the last parked message
	LastParkedID uuid.UUID `json:"lastParkedId,omitzero"`
}

const copyRecordType = "$copiedGroup"

func (c *groupCopy) streamOf(suffix string) string {
	return groupStream(groupKey(c.stream, c.name), suffix)
}

// inspectGroup reads the current state of one consumer group from the target server into c.
func (t *serverSink) inspectGroup(ctx context.Context, c *groupCopy) error {
	reads := []func(context.Context) error{
		func(ctx context.Context) error {
			return c.parked.read(ctx, t.Server, c.streamOf(groupconfig.ParkedSuffix))
		},
		func(ctx context.Context) error {
			last, err := t.Last(ctx, c.streamOf(groupconfig.CheckpointSuffix))
			c.hasCheckpoint = last.Event != nil
			c.moved = false
			if c.hasCheckpoint && c.group != nil {
				at, invalid := storedCheckpoint(string(last.Event.Data))
				pastStart := invalid == nil && !at.IsStart() && !ordering.Before(at, c.group.From)
				c.moved = invalid != nil || pastStart || c.group.From.IsEnd()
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
			if c.group == nil || !private.Session(t.Client).Protocol().GroupInfo {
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
	c.record.Source = t.source
	c.recorded = true
	_, err := t.AppendOne(ctx, c.streamOf(groupconfig.CopiedSuffix), eventstore.Any, eventstore.JSONEvent(copyRecordType, &c.record))
	return err
}

// createdByCopy reports whether this tool, rather than a user, set up the group on the target server.
func (c *groupCopy) createdByCopy() bool {
	return c.group != nil && slices.Contains(c.record.Starts, c.group.From.String())
}

// used reports whether consumers have worked with the target's group, judging by its checkpoint and parked messages.
func (c *groupCopy) used(source *parked) bool {
	// A moved checkpoint shows use. But a filtered group moves it by itself, so also ask whether it had consumers.
	if c.group != nil && c.moved && (c.group.Filter == nil || c.group.Busy) {
		return true
	}

	k := c.parked
	if first := streamcopy.RulesOf(k.Metadata).TruncateBefore; c.group != nil && !k.Soft && !k.Copied && first > c.record.FirstParked {
		return true // someone has replayed parked messages, which removes them from the front of the stream
	}

	unrecorded := k.messages[k.find(c.record.LastParked+1):]
	if len(unrecorded) == 0 || c.recorded || source == nil {
		return len(unrecorded) > 0
	}

	// Older versions of this tool did not record which messages they copied. So compare each message with the one that
	// has the same number in the source. If they differ, a consumer on the target has parked it.
	return slices.ContainsFunc(unrecorded, func(m *message) bool {
		i := source.find(m.number)
		return i == len(source.messages) || source.messages[i].ID != m.ID
	})
}

// forTarget returns the settings with which to create the group on the target.
func (g *group) forTarget() groupconfig.Settings {
	s := g.Settings
	// Some servers treat 0 as no timeout, but others time out at once. The maximum works on both.
	s.MessageTimeout = cmp.Or(s.MessageTimeout, math.MaxInt32)
	s.Strategy = cmp.Or(s.Strategy, string(persistent.StrategyDispatchToSingle))
	// Don't resolve links in a filtered group. Otherwise, each link to an event would deliver that event once more.
	s.ResolveLinks = s.ResolveLinks && g.Where == nil
	return s
}

// equals reports whether the group on the target has the same settings and filter as the source's group g.
func (c *groupCopy) equals(g *group) bool {
	return (c.group.Settings == g.forTarget() || c.group.Settings == g.Settings) && c.group.Filter.String() == g.Where.String()
}

// action says what to do on the target server in order to copy one consumer group.
type action int

const (
	create  action = iota // create the group, or update it if it exists
	replace               // delete and recreate the group, for changes that servers cannot apply in place
	keep                  // leave the target server's group as it is, because it may already be in use
)

// decide chooses whether to create, replace or keep a group on the target. It returns an error if the target's state
// conflicts with the source's group g.
func (t *serverSink) decide(p *plan, c *groupCopy, g *group) (action, error) {
	const remedy = "; delete the group on the target if you do not need it, or exclude its stream"
	used := c.used(g.parked)
	if c.group == nil {
		foreignCheckpoint := c.hasCheckpoint && !c.recorded
		if used || foreignCheckpoint {
			return keep, errors.New("the target has a leftover checkpoint or parked messages for a group with this name; " +
				"delete these streams on the target")
		}
		return create, nil
	}

	// Find out whether the group must be recreated rather than updated. A server ignores a new start position once the
	// group has a checkpoint. A filtered group saves checkpoints even without consumers, so it may get one any moment.
	mayIgnoreStart := c.hasCheckpoint || (g.Where != nil && c.createdByCopy())
	filterDiffers := c.group.Filter.String() != g.Where.String()
	cannotSetStrategy := g.Strategy == pinnedByCorrelation && !private.Session(t.Client).Protocol().UpdatesAnyStrategy
	cannotUpdate := mayIgnoreStart || filterDiffers || cannotSetStrategy

	switch {
	case p.InUse:
		return keep, nil
	case !used && !cannotUpdate:
		return create, nil
	case !used && !c.group.Busy && c.createdByCopy():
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

// hasParkedOf reports whether the source group's newest parked message was ever copied to the target server.
func (c *groupCopy) hasParkedOf(g *group) bool {
	if g.parked == nil || len(g.parked.messages) == 0 {
		return true
	}
	id := g.parked.messages[len(g.parked.messages)-1].ID
	wasCopiedLast := id == c.record.LastParkedID && c.parked.Last >= c.record.LastParked
	return wasCopiedLast || slices.ContainsFunc(c.parked.messages, func(m *message) bool { return m.ID == id })
}
