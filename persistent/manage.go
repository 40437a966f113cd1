package persistent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/messages"
)

// Create creates a group on a stream, which need not exist yet. It returns ErrGroupExists when the stream has a group
// with this name, whatever its settings are. Create, Update and Delete need the rights of an administrator, or from 5.0
// on those of $ops. They are not sent again when the reply is lost; see eventstore.MaybeApplied.
//
// Over gRPC the stream may be eventstore.AllStreams. CreateAndJoin is Create and Join in one call.
func Create(ctx context.Context, c *eventstore.Client, stream, group string, s Settings, opts ...eventstore.CallOption) error {
	return managed("create group", stream, group, target{c, stream, group, opts}.create(ctx, s))
}

// Update replaces all settings of a group. The server drops all clients of the group, which then join again. The group
// continues after its stored checkpoint, and delivers later events again. With From set to End, it keeps the start that it
// has. A group on eventstore.AllStreams keeps its filter. Over gRPC, Update cannot set StrategyPinnedByCorrelation.
func Update(ctx context.Context, c *eventstore.Client, stream, group string, s Settings, opts ...eventstore.CallOption) error {
	return managed("update group", stream, group, target{c, stream, group, opts}.update(ctx, s))
}

// target is a group, and the way to reach its server.
type target struct {
	client        *eventstore.Client
	stream, group string
	opts          []eventstore.CallOption
}

func (t target) isAll() bool { return t.stream == eventstore.AllStreams }

// logger returns the logger of the client with some attributes, and then the names of the group.
func (t target) logger(first ...any) *slog.Logger {
	return t.client.Logger().With(append(first, slog.String("stream", t.stream), slog.String("group", t.group))...)
}

func (t target) check(s *Settings) error {
	if err := checkNames(t.client, t.stream, t.group); err != nil {
		return err
	}
	return s.check(t.stream)
}

func (t target) create(ctx context.Context, s Settings) error {
	if err := t.check(&s); err != nil {
		return err
	}
	if !s.Where.IsZero() {
		s.RawLinks = true // a server would deliver each new event once more for each link to it
	}
	send := t.sendCreate
	if s.From.IsEnd() {
		send = t.createAtEnd
	}
	err := send(ctx, s)
	if err == nil && !s.Where.IsZero() {
		t.warnOfFilter(ctx)
	}
	return err
}

func (t target) update(ctx context.Context, s Settings) (err error) {
	if err := t.check(&s); err != nil {
		return err
	}
	if !s.Where.IsZero() {
		return argument("Update cannot change the filter: leave Where empty to keep it, or delete the group and create it again")
	}
	if t.isAll() && !s.RawLinks {
		if s.RawLinks, err = t.needsRawLinks(ctx); err != nil {
			return err
		}
	}
	if s.From.IsEnd() {
		return t.updateInPlace(ctx, s)
	}
	return t.sendUpdate(ctx, s)
}

func (t target) sendCreate(ctx context.Context, s Settings) error {
	return groupconfig.Send(ctx, t.client, s.request(messages.CreatePersistentSubscription, t.stream, t.group), ErrGroupExists, t.opts...)
}

func (t target) sendUpdate(ctx context.Context, s Settings) error {
	return groupconfig.Send(ctx, t.client, s.request(messages.UpdatePersistentSubscription, t.stream, t.group), ErrGroupNotFound, t.opts...)
}

// Delete deletes a group with its checkpoint and its parked messages. The subscriptions of its clients end with
// ErrGroupNotFound.
func Delete(ctx context.Context, c *eventstore.Client, stream, group string, opts ...eventstore.CallOption) error {
	err := checkNames(c, stream, group)
	if err == nil {
		err = groupconfig.Send(ctx, c, groupconfig.Removal(stream, group), ErrGroupNotFound, opts...)
	}
	return managed("delete group", stream, group, err)
}

func managed(op, stream, group string, err error) error {
	if err == nil {
		return nil
	}
	return wrap(op, stream, group, err)
}

func checkNames(c *eventstore.Client, stream, group string) error {
	switch {
	case stream == "":
		return argument("the name of the stream is empty")
	case stream == eventstore.AllStreams && (c == nil || !c.Transport().Protocol().GroupsOnAll):
		return fmt.Errorf("%w: %w: over TCP a group follows a single stream, not %s; connect with kurrentdb:// to a server from 22.10 on",
			eventstore.ErrArgument, errors.ErrUnsupported, stream)
	case group == "":
		return argument("the name of the group is empty: a server creates such a group, but no client can join it")
	}
	return nil
}
