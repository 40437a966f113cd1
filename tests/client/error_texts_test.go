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
