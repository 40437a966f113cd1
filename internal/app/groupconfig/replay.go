package groupconfig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
)

// ErrReplayed means that a group may have replayed messages that are not finished.
var ErrReplayed = errors.New("replayed messages may still be waiting, and they exist only in the server's memory")

// LastReplay returns the metadata of a group's parked stream if it shows a replay, and otherwise nil. A replay
// truncates that stream and sets its ACL, which a discard or a delete does not.
func LastReplay(ctx context.Context, c *eventstore.Client, s *Settings, opts ...eventstore.CallOption) (*eventstore.Event, error) {
	metadata, err := LastEvent(ctx, c, "$$"+Prefix+s.Stream+"::"+s.Name+ParkedSuffix, opts...)
	if metadata == nil || !bytes.Contains(metadata.Data, []byte(`"$acl"`)) {
		return nil, err
	}
	return metadata, nil
}

// CheckReplayed returns ErrReplayed unless the log shows that the last replay is over. Call it for a group that has
// unfinished messages, because servers do not say which of those are replayed ones.
//
// Replayed messages are delivered before all others. So they are done if the checkpoint still moved after the time that
// all their retries can take, which is capped at an hour.
func CheckReplayed(ctx context.Context, c *eventstore.Client, s *Settings, opts ...eventstore.CallOption) error {
	replay, err := LastReplay(ctx, c, s, opts...)
	if replay == nil {
		return err
	}

	checkpoint, err := LastEvent(ctx, c, CheckpointStream(s.Stream, s.Name), opts...)
	retrying := min(float64(s.MessageTimeout)/1000*float64(s.MaxRetries+1), time.Hour.Seconds())
	isOver := checkpoint != nil && checkpoint.Created.Sub(replay.Created).Seconds() > retrying
	if err != nil || isOver {
		return err
	}
	return fmt.Errorf("%w (the last replay was at about %s)", ErrReplayed, replay.Created.UTC().Format(time.RFC3339))
}
