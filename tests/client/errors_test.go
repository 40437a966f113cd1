package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
)

func TestErrorsOfTheServer(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(3))
	require.NoError(t, err)

	_, err = c.Append(ctx, "s", 7, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
	var wrong *eventstore.WrongExpectedVersionError
	require.ErrorAs(t, err, &wrong)
	require.Equal(t, &eventstore.WrongExpectedVersionError{Stream: "s", Expected: 7, Actual: 2}, wrong)
	require.EqualError(t, wrong, "wrong expected version: expected 7, but the stream is at version 2")
	var op *eventstore.OpError
	require.ErrorAs(t, err, &op)
	require.Equal(t, "append", op.Op)
	require.Equal(t, "s", op.Stream)
	require.Equal(t, 1, op.Attempts)
	require.NotEmpty(t, op.Addr)
	require.False(t, eventstore.MaybeApplied(err))
	require.False(t, eventstore.Retryable(err))

	_, err = c.Append(ctx, "new", eventstore.StreamExists, numbered(1))
	require.ErrorAs(t, err, &wrong)
	require.Equal(t, eventstore.NoStream, wrong.Actual)

	_, err = c.ReadEvent(ctx, "missing", eventstore.Start)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	_, err = c.ReadEvent(ctx, "s", eventstore.At(3))
	require.ErrorIs(t, err, eventstore.ErrEventNotFound)
	for _, err = range c.ReadStream(ctx, "missing", eventstore.Start) {
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	}
	require.Error(t, err, "the sequence returns the error of a missing stream")

	_, err = c.Delete(ctx, "s", 1)
	require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
	d, err := c.Delete(ctx, "s", 2)
	require.NoError(t, err)
	require.Positive(t, d.Position.Commit)
	_, err = c.ReadEvent(ctx, "s", eventstore.End)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	r, err := c.Append(ctx, "s", eventstore.NoStream, numbered(1))
	require.NoError(t, err)
	require.EqualValues(t, 3, r.First, "event numbers continue after a soft delete")

	_, err = c.HardDelete(ctx, "s", eventstore.Any)
	require.NoError(t, err)
	_, err = c.HardDelete(ctx, "s", eventstore.Any)
	require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
	_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
	_, err = c.ReadPage(ctx, "s", eventstore.Start, 1)
	require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
}

func TestInvalidArgumentsAreNotSent(t *testing.T) {
	c := embedded(t)
	ctx := t.Context()
	big := make([]byte, 16<<20)
	appendOf := func(e ...eventstore.EventData) func() error {
		return func() error {
			_, err := c.Append(ctx, "s", eventstore.Any, e)
			return err
		}
	}
	ok := eventstore.EventData{Type: "ok"}
	const latin1 = "Z\xfcrich"
	tests := []struct {
		name string
		call func() error
		is   error
		says string
	}{
		{"empty stream", func() error { _, err := c.Append(ctx, "", eventstore.Any, numbered(1)); return err }, eventstore.ErrArgument, "the stream name is empty"},
		{"the stream $$", func() error { _, err := c.Append(ctx, "$$", eventstore.Any, numbered(1)); return err }, eventstore.ErrArgument, "crashes EventStore"},
		{"append to a stream in Latin-1", func() error { _, err := c.Append(ctx, latin1, eventstore.Any, numbered(1)); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"read of a stream in Latin-1", func() error { _, err := c.ReadEvent(ctx, latin1, eventstore.Start); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"read of a page in Latin-1", func() error { _, err := c.ReadPage(ctx, latin1, eventstore.Start, 1); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"delete in Latin-1", func() error { _, err := c.Delete(ctx, latin1, eventstore.Any); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"transaction in Latin-1", func() error { _, err := c.StartTransaction(ctx, latin1, eventstore.Any); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"metadata of a stream in Latin-1", func() error { _, err := c.Metadata(ctx, latin1); return err }, eventstore.ErrArgument, "the stream name is not valid UTF-8"},
		{"event type in Latin-1", appendOf(ok, eventstore.EventData{Type: latin1}), eventstore.ErrArgument, `events[1]: invalid argument: the event type "Z\xfcrich" is not valid UTF-8`},
		{"expected -3", func() error { _, err := c.Append(ctx, "s", -3, numbered(1)); return err }, eventstore.ErrArgument, "got -3"},
		{"expected -5", func() error { _, err := c.Append(ctx, "s", -5, numbered(1)); return err }, eventstore.ErrArgument, "got -5"},
		{"empty type", appendOf(ok, eventstore.EventData{}), eventstore.ErrArgument, "events[1]: invalid argument: the event type is empty"},
		{"event too large", appendOf(ok, ok, eventstore.EventData{Type: "t", Data: big}), eventstore.ErrTooLarge, "events[2]"},
		{"one character too large", appendOf(eventstore.EventData{Type: "é", Data: big[:16<<20-10_000-1]}), eventstore.ErrTooLarge, "16767217 bytes"},
		{
			"frame too large", appendOf(eventstore.EventData{Type: "t", Data: big[:15<<20]}, eventstore.EventData{Type: "t", Data: big[:15<<20]},
				eventstore.EventData{Type: "t", Data: big[:15<<20]}, eventstore.EventData{Type: "t", Data: big[:15<<20]}, eventstore.EventData{Type: "t", Data: big[:15<<20]}),
			eventstore.ErrTooLarge, "but the limit is 67108864",
		},
		{"JSON that cannot be", appendOf(eventstore.JSONEvent("bad", make(chan int))), eventstore.ErrArgument, `encode event "bad" as JSON`},
		{"delete with StreamExists", func() error { _, err := c.Delete(ctx, "s", eventstore.StreamExists); return err }, eventstore.ErrArgument, "21.10"},
		{"read of no stream", func() error { _, err := c.ReadEvent(ctx, "", eventstore.Start); return err }, eventstore.ErrArgument, "empty"},
		{"read of a negative number", func() error { _, err := c.ReadEvent(ctx, "s", eventstore.At(-1)); return err }, eventstore.ErrArgument, "must not be negative"},
		{"read at a position", func() error {
			_, err := c.ReadPage(ctx, "s", eventstore.AtPosition(eventstore.Position{}), 1)
			return err
		}, eventstore.ErrArgument, "positions are for $all"},
		{"forward from the end", func() error { _, err := c.ReadPage(ctx, "s", eventstore.End, 1); return err }, eventstore.ErrArgument, "forward from End"},
		{"backward from the start", func() error {
			_, err := c.ReadPage(ctx, "s", eventstore.Start, 1, eventstore.Backward())
			return err
		}, eventstore.ErrArgument, "backward from Start"},
		{"page size", func() error {
			_, err := c.ReadPage(ctx, "s", eventstore.Start, 1, eventstore.PageSize(5000))
			return err
		}, eventstore.ErrArgument, "PageSize must be 1 to 4096, got 5000"},
		{"limit", func() error {
			for _, err := range c.ReadStream(ctx, "s", eventstore.Start, eventstore.Limit(0)) {
				return err
			}
			return nil
		}, eventstore.ErrArgument, "Limit must be at least 1, got 0"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := tt.call()
			require.ErrorContains(t, err, tt.says)
			if tt.is != nil {
				require.ErrorIs(t, err, tt.is)
			}
			require.False(t, eventstore.MaybeApplied(err))
			var op *eventstore.OpError
			require.ErrorAs(t, err, &op)
			require.Zero(t, op.Attempts)
		})
	}
	require.NoError(t, appendOf(eventstore.EventData{Type: "é", Data: big[:16<<20-10_000-2]})(), "the largest event that is allowed")
	_, err := c.ReadEvent(ctx, "s", eventstore.At(1))
	require.ErrorIs(t, err, eventstore.ErrEventNotFound, "only the large event was written")
}

func TestNoNameBreaksTheLineOfAnError(t *testing.T) {
	rejection := &eventstore.ServerError{Command: messages.BadRequest, Message: "invalid name a\nb"}
	err := &eventstore.OpError{Op: "get user a\nb", Stream: "a\nb", Err: rejection}
	require.NotContains(t, err.Error(), "\n")
	require.Equal(t, 3, strings.Count(err.Error(), `a\nb`))
}

func TestARefusedSystemStreamIsExplained(t *testing.T) {
	refused := fmt.Errorf("%w: by somebody", eventstore.ErrAccessDenied)
	const system, all = " (only administrators may use streams whose names start with $", " (only administrators may read $all"
	for stream, hint := range map[string]string{"$ce-account": system, "$$account-1": system, eventstore.AllStreams: all, "account-1": "", "": ""} {
		read := &eventstore.OpError{Op: "read", Stream: stream, Err: refused}
		for _, err := range []error{
			read, &eventstore.OpError{Op: "subscribe", Stream: stream, Err: read}, &eventstore.OpError{Op: "read", Stream: stream, Err: &eventstore.OpError{Op: "call", Err: refused}},
		} {
			require.ErrorIs(t, err, eventstore.ErrAccessDenied)
			if hint != "" {
				require.ErrorContains(t, err, "access denied: by somebody"+hint, stream)
			}
			require.Equal(t, min(len(hint), 1), strings.Count(err.Error(), "administrators"), "%v", err)
		}
	}
	require.NotContains(t, (&eventstore.OpError{Op: "read", Stream: "$ce-account", Err: errors.New("lost")}).Error(), "administrators")
}

// The streams of system projections do not exist while the projections do not run.
func TestAMissingStreamOfAProjectionIsExplained(t *testing.T) {
	for stream, projection := range map[string]string{
		"$ce-account": "$by_category", "$category-account": "$stream_by_category", "$et-opened": "$by_event_type",
		"$bc-1": "$by_correlation_id", "$streams": "$streams", "$settings": "", "account-1": "",
	} {
		for _, cause := range []error{eventstore.ErrStreamNotFound, eventstore.ErrAccessDenied} {
			text := (&eventstore.OpError{Op: "subscribe", Stream: stream, Err: &eventstore.OpError{Op: "read", Stream: stream, Err: cause}}).Error()
			if projection == "" {
				require.NotContains(t, text, "RunProjections")
				continue
			}
			require.Equal(t, 1, strings.Count(text, "the projection "+projection+" writes this stream"), text)
			require.Contains(t, text, "RunProjections=System and StartStandardProjections=true")
		}
	}
	require.NotContains(t, (&eventstore.OpError{Op: "read", Stream: "$ce-account", Err: eventstore.ErrTimeout}).Error(), "projection")
}

// The end of the caller's context counts, even if an attempt had failed before.
func TestRetryableAfterTheEndOfTheContext(t *testing.T) {
	lost := &eventstore.OpError{Op: "append", Err: eventstore.ErrConnectionLost}
	require.True(t, eventstore.Retryable(lost))
	require.False(t, eventstore.Retryable(fmt.Errorf("%w (last failure: %w)", context.DeadlineExceeded, lost)))
	require.False(t, eventstore.Retryable(fmt.Errorf("%w (last failure: %w)", context.Canceled, lost)))
}

// The name of a stream can have megabytes. The error shows its beginning.
func TestErrorsShortenALongStreamName(t *testing.T) {
	text := (&eventstore.OpError{Op: "read", Stream: strings.Repeat("ä", 3<<20), Err: eventstore.ErrStreamNotFound}).Error()
	require.Less(t, len(text), 400)
	require.Contains(t, text, `read "ääää`)
	require.Contains(t, text, `ä..."`)
}

func TestAnIndexAsAStreamIsExplained(t *testing.T) {
	for _, cause := range []error{eventstore.ErrStreamNotFound, eventstore.ErrAccessDenied} {
		err := &eventstore.OpError{Op: "read", Stream: "$idx-et-opened", Err: cause}
		require.ErrorContains(t, err, `an index is not a stream: read or subscribe to $all with the filter StreamPrefix("$idx-et-opened")`)
	}
}

// A program's fake may build such an error for MaybeApplied.
func TestAnOpErrorWithoutACauseDoesNotPanic(t *testing.T) {
	err := &eventstore.OpError{Op: "append", Stream: "s", Unknown: true}
	require.EqualError(t, err, `append "s" (may have been applied)`)
}
