package persistent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// A replay moves parked messages into the memory of the server, and an update drops that memory. No server says which
// of a group's unfinished messages are replayed ones, and over TCP none says whether any are unfinished.

// replayRisk is what is known about the messages that an update of a group would lose.
type replayRisk struct {
	group         *groupconfig.Group // nil if there is no risk, or the user may not read the settings
	hasCheckpoint bool
	isCertain     bool
}

// guardReplayed reports whether the update of a group to s is to be sent. If the group may have replayed messages, an
// update that changes nothing is left out. Any other is refused if it is certain to lose messages.
func (t target) guardReplayed(ctx context.Context, s *Settings) (isNeeded bool, _ error) {
	risk, err := t.readReplayRisk(bookkeeping.Mark(ctx))
	switch {
	case err != nil:
		return false, fmt.Errorf("check for replayed messages: %w", err)
	case risk.group == nil:
		return true, nil
	case s.changesNothing(risk.group, risk.hasCheckpoint):
		return false, nil
	case risk.isCertain:
		return false, argument("the update would lose messages that exist only in the server's memory, as after a replay " +
			"of parked messages: let a worker that uses Join finish or park them, and then update the group")
	}

	t.warnIfReplayed(ctx, risk.group)
	return true, nil
}

// readReplayRisk finds out whether a group may have replayed messages. An update needs no permission to read, so a
// denied read only leaves something unknown.
func (t target) readReplayRisk(ctx context.Context) (replayRisk, error) {
	// This read comes first because it also connects to the leader, which alone runs the group.
	checkpoint, err := groupconfig.LastEvent(ctx, t.client, groupconfig.CheckpointStream(t.stream, t.group), t.opts...)
	if unlessUnreadable(err) != nil {
		return replayRisk{}, err
	}

	g, err := groupconfig.Current(ctx, t.client, t.stream, t.group, t.opts...)
	if g == nil {
		return replayRisk{}, unlessUnreadable(err)
	}
	if g.Unfinished == 0 && private.Session(t.client).Protocol().GroupInfo {
		return replayRisk{}, nil
	}

	risk := replayRisk{group: g, hasCheckpoint: checkpoint != nil}
	risk.isCertain, err = g.HasPassedUnfinished(ctx, t.client, checkpoint, t.opts...)
	if risk.isCertain || unlessUnreadable(err) != nil {
		return risk, err
	}

	replay, err := groupconfig.LastReplay(ctx, t.client, &g.Settings, t.opts...)
	if replay == nil && err == nil {
		return replayRisk{}, nil
	}
	return risk, unlessUnreadable(err)
}

// unlessUnreadable returns the error of a read, or nil if the stream is hard-deleted or the user may not read it.
func unlessUnreadable(err error) error {
	if transport.IsDeniedByNode(err) || errors.Is(err, eventstore.ErrStreamDeleted) {
		return nil
	}
	return err
}

// changesNothing reports whether an update to s would leave a group as it is.
func (s *Settings) changesNothing(g *groupconfig.Group, hasCheckpoint bool) bool {
	isUnusedDefault := s.From.IsStart() && hasCheckpoint
	keepsStart := s.From.IsEnd() || isUnusedDefault || groupconfig.StoredStart(s.From) == g.From

	// differences takes a timeout of 0 for Never, but many servers do not, so replacing it is a change.
	return keepsStart && g.MessageTimeout != 0 && len(s.differences(g, true)) == 0
}

// warnIfReplayed logs that an update may lose replayed messages, if the group has unfinished ones soon after a replay.
func (t target) warnIfReplayed(ctx context.Context, g *groupconfig.Group) {
	if g.Unfinished == 0 {
		return
	}

	ctx, cancel := lookupContext(ctx)
	defer cancel()

	err := groupconfig.CheckReplayed(ctx, t.client, &g.Settings, t.opts...)
	if errors.Is(err, groupconfig.ErrReplayed) {
		t.logger().WarnContext(ctx, "an update loses replayed messages; let workers finish a replay before an update",
			slog.Any("err", err))
	}
}
