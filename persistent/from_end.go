package persistent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// A server stores End as -1. Until the first checkpoint, it starts such a group at the new end whenever it loads it,
// and the events in between are lost. So the functions of this file store the number or the position of the end
// instead.

// end returns the start of a group that gets only new events. In $all that is the position of the last event, because
// servers reject a later one. The result is End if the user may not read the stream.
func (t target) end(ctx context.Context) (eventstore.Checkpoint, error) {
	opts := append(groupconfig.ReadOptions(t.opts), eventstore.Backward())
	page, err := t.client.ReadPage(ctx, t.stream, eventstore.End, 1, opts...)
	switch {
	case transport.IsDeniedByNode(err):
		return eventstore.End, nil
	case errors.Is(err, eventstore.ErrStreamDeleted): // it gets no more events
		return eventstore.Start, nil
	case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
		return eventstore.End, fmt.Errorf("read the end of the stream: %w", err)
	case !t.isAll():
		return eventstore.At(page.Last + 1), nil
	case len(page.Events) == 0:
		return eventstore.Start, nil
	}
	return eventstore.AtPosition(page.Events[0].Position), nil
}

// createAtEnd creates a group whose From is End, with the current end of the stream as its start.
func (t target) createAtEnd(ctx context.Context, s Settings) error {
	end, err := t.end(ctx)
	if err != nil {
		return err
	}

	s.From = end
	if err := t.sendCreate(ctx, s); err != nil {
		return err
	}

	if s.From.IsEnd() {
		t.logger().WarnContext(ctx, "a group that starts at End can lose events", slog.String("why",
			"the user has no permission to read the stream, so until the first checkpoint "+
				"each restart, election or update moves the group to the new end; "+
				"grant read permission, or set From to an event number or a position"))
	}
	t.passLastEvent(ctx, s)
	return nil
}

// passLastEvent moves a group on $all from the last old event to the one after it. There is one by now, because the
// server has stored the group in an event. If that fails, the group delivers one old event, and loses none.
func (t target) passLastEvent(ctx context.Context, s Settings) {
	last, isPosition := s.From.Position()
	if !isPosition {
		return
	}

	page, err := t.client.ReadPage(ctx, t.stream, eventstore.AfterPosition(last), 1, groupconfig.ReadOptions(t.opts)...)
	if err == nil && len(page.Events) > 0 {
		s.From = eventstore.AtPosition(page.Events[0].Position)
		s.Where = eventstore.Filter{}
		err = t.sendUpdate(ctx, s)
	}
	if err != nil {
		t.logger().WarnContext(ctx, "a group that starts at End may also deliver the last event before it",
			slog.Any("err", err))
	}
}

// awaitStart gives another process that is creating a group at the end of $all the time for passLastEvent. That is done
// when the group has a worker, or starts at the event in which the server has stored it.
func (t target) awaitStart(ctx context.Context) {
	ctx, cancel := lookupContext(ctx)
	defer cancel()

	for {
		g, _ := groupconfig.Current(ctx, t.client, t.stream, t.group, t.opts...)
		if g == nil || g.Busy || g.From.IsEnd() || g.From.IsStart() {
			return
		}

		page, _ := t.client.ReadPage(ctx, t.stream, g.From, 1, groupconfig.ReadOptions(t.opts)...)
		if len(page.Events) == 0 || strings.HasPrefix(page.Events[0].Original().Stream, groupconfig.Stream) {
			return
		}

		_ = pause.For(ctx, lookupTimeout/20) // after the end of ctx, the next request fails
	}
}

// updateInPlace updates a group without moving its start. If that start is End too, or cannot be read, the server moves
// the group to the present end, and updateInPlace makes sure that it stays there.
func (t target) updateInPlace(ctx context.Context, s Settings) error {
	end, err := t.end(ctx) // this also connects to the leader, which alone runs the group
	if err != nil {
		return err
	}

	g, err := groupconfig.Current(ctx, t.client, t.stream, t.group, t.opts...)
	why := "it was created with End by another client or an earlier release"
	switch {
	case transport.IsDeniedByNode(err):
		why = "the user has no permission to read where it starts"
	case err != nil:
		return fmt.Errorf("read where the group starts: %w", err)
	case g != nil && g.Err == nil && !g.From.IsEnd():
		s.From = g.From
		return t.sendUpdate(ctx, s)
	}

	s.From = end
	if err := t.sendUpdate(ctx, s); err != nil {
		return err
	}

	t.logger().WarnContext(ctx, "a group that starts at End can lose events", slog.String("why",
		why+", so if it had no checkpoint yet, this update skipped the pending events"))
	t.passLastEvent(ctx, s)
	return nil
}
