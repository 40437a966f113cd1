package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// ToServer returns a [Sink] that writes to a server. It is faster if the user is allowed to read $all.
func ToServer(s streamcopy.Server) Sink {
	return func(p *plan) streamcopy.Sink {
		t := &serverSink{ServerSink: streamcopy.ToServer(s), plan: p, translators: make(map[string]*translator), checkResults: make(map[string]error)}
		t.AskProjection = p.askProjection
		return t
	}
}

// serverSink writes streams and groups to a target server.
type serverSink struct {
	*streamcopy.ServerSink

	plan         *plan
	copies       map[string]*groupCopy  // the target's state for each group, by group key
	translators  map[string]*translator // the checkpoint translator for each stream name
	source       uuid.UUID              // identifies the source server: the ID of its first event in $all
	checkResults map[string]error       // caches permission and filter checks, by a key such as "write STREAM"
}

func (t *serverSink) Check(ctx context.Context, streams *streamcopy.Plan) error {
	// Skip the group checks for a read-only client. ServerSink.Check returns nil then, but has recorded the problem.
	if err := t.ServerSink.Check(ctx, streams); err != nil || private.Session(t.Client).ReadOnly() {
		return err
	}
	return t.checkGroups(ctx, t.plan)
}

func (t *serverSink) Finish(ctx context.Context, streams *streamcopy.Plan) error {
	if err := t.addGroups(ctx, t.plan); err != nil {
		return err
	}
	return t.ServerSink.Finish(ctx, streams)
}

// BetweenRounds translates checkpoints and stores parked messages ahead of the downtime, because this work grows with
// the database. The groups themselves are created only at the end, because a filtered group advances on its own.
func (t *serverSink) BetweenRounds(ctx context.Context, _ *streamcopy.Plan) error {
	p := t.plan
	if len(p.groups) == 0 {
		return nil
	}

	p.Progress.Begin("preparing groups")
	for definition, state := range t.Projections {
		if state == streamcopy.PerhapsRunning && t.HasLinks(ctx) {
			t.Projections[definition] = streamcopy.Running
		}
	}

	if _, err := t.prepareGroups(ctx, p, false); err != nil {
		return err
	}
	if !p.InUse && slices.ContainsFunc(p.groups, func(g *group) bool { return g.err != nil }) {
		return streamcopy.ErrIncomplete // fail early, before the user takes applications down to finish the copy
	}
	return nil
}

// addGroups makes the target server's consumer groups match the source's. It runs after all events have been copied.
func (t *serverSink) addGroups(ctx context.Context, p *plan) error {
	if len(p.groups)+len(t.copies) == 0 {
		return nil
	}

	step := p.Progress.Begin("creating groups")
	if err := t.inspectGroups(ctx, p, true); err != nil {
		return err
	}
	for _, g := range p.groups {
		if g.err == nil {
			g.fail(t.checkGroup(ctx, p, g))
		}
	}

	starts, err := t.prepareGroups(ctx, p, true)
	if err != nil {
		return err
	}

	step.Done.Store(0)
	step.Total.Store(int64(len(p.groups)))
	err = t.eachGroup(ctx, p, func(ctx context.Context, g *group, c *groupCopy) error {
		defer step.Done.Add(1)
		if what, _ := t.decide(p, c, g); what == keep {
			return nil
		}
		return t.storeGroup(ctx, g, c, starts[g].checkpoint)
	})
	for _, g := range p.groups {
		if starts[g].redelivers && g.err == nil {
			p.Note(noteGroupRepeat, g.key())
		}
	}
	if err != nil {
		return err
	}

	leftovers := slices.DeleteFunc(t.leftovers(p), func(c *groupCopy) bool { return !t.removes(p, c) })
	return streamcopy.EachIndex(ctx, len(leftovers), func(ctx context.Context, i int) error {
		if err := t.deleteGroup(ctx, leftovers[i]); err != nil {
			return fmt.Errorf("delete group %q of %q, which was deleted in the source: %w", leftovers[i].name, leftovers[i].stream, err)
		}
		return nil
	})
}

// eachGroup calls f concurrently for each group that has not failed. If f returns an error, only that group fails.
func (t *serverSink) eachGroup(ctx context.Context, p *plan, f func(context.Context, *group, *groupCopy) error) error {
	err := streamcopy.EachIndex(ctx, len(p.groups), func(ctx context.Context, i int) error {
		if g := p.groups[i]; g.err == nil {
			g.fail(f(ctx, g, t.copies[g.key()]))
		}
		return nil
	})
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}
	return err
}

// prepareGroups copies the groups' parked messages to the target server, and works out where each group resumes there.
// The result omits groups on ordinary streams, because their event numbers are the same on both servers.
func (t *serverSink) prepareGroups(ctx context.Context, p *plan, last bool) (map[*group]groupStart, error) {
	starts := t.findStarts(ctx, p, last)
	t.translateLinks(ctx, p, last)

	return starts, t.eachGroup(ctx, p, func(ctx context.Context, g *group, c *groupCopy) error {
		what, err := t.decide(p, c, g)
		if err == nil && what == replace {
			err = t.deleteGroup(ctx, c)
		}
		if err != nil {
			return err
		}

		untranslated := func(m *message) bool { return m.raw != nil && m.raw.to != nil && m.raw.copied == nil }
		foreignInUse := p.InUse && !c.recorded
		belongsToTarget := what == keep && (c.used(g.parked) || foreignInUse)
		awaitsLinks := g.parked != nil && slices.ContainsFunc(g.parked.messages, untranslated)
		if belongsToTarget || awaitsLinks {
			return nil
		}
		return t.storeParked(ctx, p, c, g.parked)
	})
}

// storeGroup writes a consumer group to the target server, set to resume at the point where the original stopped.
func (t *serverSink) storeGroup(ctx context.Context, g *group, c *groupCopy, translated eventstore.Checkpoint) error {
	start, err := t.startAt(ctx, g, c, translated)
	if err != nil {
		return err
	}
	if c.group != nil && c.group.From == start && c.equals(g) && c.createdByCopy() {
		return nil
	}

	command, conflict, where := messages.CreatePersistentSubscription, persistent.ErrGroupExists, g.Where.Where()
	c.record.Starts = []string{start.String()}
	if c.group != nil {
		command = messages.UpdatePersistentSubscription
		conflict = persistent.ErrGroupNotFound
		where = eventstore.Filter{}
		c.record.Starts = append(c.record.Starts, c.group.From.String())
	}
	if err := t.writeRecord(ctx, c); err != nil {
		return err
	}

	// Remove the checkpoint that a deleted group left behind. Otherwise, the new group would resume from there.
	if c.group == nil && c.hasCheckpoint {
		if err := t.deleteStream(ctx, c.streamOf(groupconfig.CheckpointSuffix)); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
	defer cancel()
	settings := g.forTarget()
	return groupconfig.Send(ctx, t.Client, groupconfig.Change(command, &settings, start, where), conflict, t.CallOptions())
}

// startAt returns where a group should start. Servers expect the first event to deliver, not the last one handled.
func (t *serverSink) startAt(ctx context.Context, g *group, c *groupCopy, translated eventstore.Checkpoint) (start eventstore.Checkpoint, err error) {
	if g.Stream != eventstore.AllStreams {
		next := g.Next
		if last, ok := translated.Number(); ok && scope.Renumbered(g.Stream) && !translated.IsStart() {
			next = last + 1
		}
		return groupconfig.ParseStart(fmt.Sprint(next))
	}

	for recorded := false; !translated.IsStart(); recorded = true {
		switch e, err := firstAfter(ctx, t.Server, g.Stream, translated); {
		case err != nil:
			return start, err
		case e != nil:
			return eventstore.AtPosition(e.Position), nil
		case recorded:
			return start, fmt.Errorf("$all of the target has no event %v", translated)
		}

		// A group's start must be an existing event, but none follows the checkpoint yet. Write one, and retry.
		if err := t.writeRecord(ctx, c); err != nil {
			return start, err
		}
	}
	return start, nil
}

// deleteGroup deletes a group with its checkpoint and its parked messages.
func (t *serverSink) deleteGroup(ctx context.Context, c *groupCopy) error {
	if c.group != nil {
		limited, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
		defer cancel()
		if err := groupconfig.Send(limited, t.Client, groupconfig.Removal(c.stream, c.name), nil, t.CallOptions()); err != nil {
			return err
		}
	} else if len(c.parked.messages) > 0 {
		if err := t.deleteStream(ctx, c.streamOf(groupconfig.ParkedSuffix)); err != nil {
			return err
		}
	}
	c.group = nil

	// The server can reply before it has deleted the group's streams, so poll until the parked messages are gone.
	for deadline := time.Now().Add(streamcopy.CallTimeout); ; {
		if err := t.inspectGroup(ctx, c); err != nil {
			return err // c.record may be empty now, so it must not replace the stored record
		}
		if len(c.parked.messages) == 0 {
			c.record.Starts = nil
			return t.writeRecord(ctx, c)
		}
		if time.Now().After(deadline) {
			return errors.New("the target deleted the group but not its parked messages")
		}
		if err := pause.For(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

func (t *serverSink) deleteStream(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, streamcopy.CallTimeout)
	defer cancel()
	_, err := t.Client.Delete(ctx, name, eventstore.Any, t.CallOptions(), eventstore.DropACL())
	return err
}
