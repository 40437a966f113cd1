package chaos_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// losingReplies runs a test in virtual time. lose starts to count the replies to appends. Instead of reply number n,
// the client gets the end of its connection.
func losingReplies(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, lose func(n int32))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		test(t, srv, func(n int32) {
			var replies atomic.Int32
			t.Cleanup(srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.FromServer && f.Command == messages.WriteEventsCompleted && replies.Add(1) == n {
					return eventstoretest.Cut
				}
				return eventstoretest.Pass
			}))
		})
	})
}

// storedTypes returns the types of the events in a stream.
func storedTypes(t *testing.T, c *eventstore.Client, stream string) (types []string) {
	t.Helper()
	for e, err := range c.ReadStream(t.Context(), stream, eventstore.Start) {
		require.NoError(t, err)
		types = append(types, e.Original().Type)
	}
	return types
}

// A server remembers an event id only for the stream that used it first. So it does not recognize a repeated append of
// events that were copied with their ids. The client finds them in the stream.
func TestCopiedEventsAreStoredOnce(t *testing.T) {
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.StreamExists} {
		t.Run(expected.String(), func(t *testing.T) {
			losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
				c := srv.Client(t)
				events := []eventstore.EventData{{ID: uuid.New(), Type: "a"}, {ID: uuid.New(), Type: "b"}}
				_, err := c.Append(t.Context(), "from", eventstore.NoStream, events)
				require.NoError(t, err)
				_, err = c.Append(t.Context(), "to", eventstore.NoStream, []eventstore.EventData{{Type: "first"}})
				require.NoError(t, err)
				lose(1)
				w, err := c.Append(t.Context(), "to", expected, events)
				require.NoError(t, err)
				require.Equal(t, eventstore.WriteResult{First: 1, Last: 2, Position: eventstore.Position{Commit: -1, Prepare: -1}}, w)
				require.Equal(t, []string{"first", "a", "b"}, storedTypes(t, c, "to"))
			})
		})
	}
}

// An append has the same event twice. The server stores both. Its reply to a repeated append would have the number of
// one of them as the first and the last number.
func TestAnEventTwiceInOneAppend(t *testing.T) {
	for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.NoStream} {
		t.Run(expected.String(), func(t *testing.T) {
			losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
				c := srv.Client(t)
				e := eventstore.EventData{ID: uuid.New(), Type: "twice"}
				lose(1)
				w, err := c.Append(t.Context(), "s", expected, []eventstore.EventData{e, e})
				require.NoError(t, err)
				_, err = c.Append(t.Context(), "s", w.Last, []eventstore.EventData{{Type: "next"}})
				require.NoError(t, err)
				require.Equal(t, []string{"twice", "twice", "next"}, storedTypes(t, c, "s"))
			})
		})
	}
}

// The connection is lost while many appends with Any are in flight, and the program goes on appending. Each event must
// be stored once, and in the order of the calls.
func TestAppendsKeepTheirOrderOverAReconnect(t *testing.T) {
	const appends = 500
	for _, lost := range []int32{1, 2, 250, appends} {
		t.Run(fmt.Sprint(lost), func(t *testing.T) {
			losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
				c := srv.Client(t)
				lose(lost)
				var want []string
				var pending []*eventstore.PendingWrite
				for n := range appends {
					want = append(want, fmt.Sprint("event ", n))
					pending = append(pending, c.AppendAsync(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: want[n]}}))
					if n%50 == 0 {
						time.Sleep(10 * time.Millisecond)
					}
				}
				for n, p := range pending {
					w, err := p.Wait(t.Context())
					require.NoError(t, err)
					require.EqualValues(t, n, w.First)
				}
				require.Equal(t, want, storedTypes(t, c, "s"))
			})
		})
	}
}

// A user may append to a stream, but not read it. The append is not repeated.
func TestARepeatedAppendToAStreamThatTheUserCannotRead(t *testing.T) {
	losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
		c := srv.Client(t)
		_, err := c.SetMetadata(t.Context(), "s", eventstore.NoStream, eventstore.StreamMetadata{
			ACL: &eventstore.ACL{Read: []string{"$admins"}, Write: []string{"$all"}},
		})
		require.NoError(t, err)
		anonymous := srv.Client(t, eventstore.WithCredentials("", ""))
		for _, err := range anonymous.ReadStream(t.Context(), "s", eventstore.Start) {
			require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		}
		lose(1)
		_, err = anonymous.Append(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: "a"}})
		require.True(t, eventstore.MaybeApplied(err), err)
		require.Equal(t, []string{"a"}, storedTypes(t, c, "s"))
	})
}

// The reply to an append is lost, and the server answers no reads. The append waits, because the client does not know
// whether the events are stored. The end of its context and Close end the append.
func TestAnAppendThatIsComparedCanEnd(t *testing.T) {
	tests := map[string]struct {
		end  func(c *eventstore.Client, cancel context.CancelFunc)
		want error
	}{
		"context": {func(_ *eventstore.Client, cancel context.CancelFunc) { cancel() }, context.Canceled},
		"close":   {func(c *eventstore.Client, _ context.CancelFunc) { _ = c.Close() }, eventstore.ErrClosed},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
				c := srv.Client(t)
				lose(1)
				t.Cleanup(srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.ReadStreamEventsBackward {
						return eventstoretest.Drop
					}
					return eventstoretest.Pass
				}))
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				time.AfterFunc(time.Second, func() { tt.end(c, cancel) })
				events := []eventstore.EventData{{Type: "a"}}
				pending := c.AppendAsync(ctx, "s", eventstore.Any, events)
				_, err := c.Append(ctx, "s", eventstore.Any, events)
				require.ErrorIs(t, err, tt.want)
				_, err = pending.Wait(t.Context())
				require.ErrorIs(t, err, tt.want)
				require.True(t, eventstore.MaybeApplied(err))
			})
		})
	}
}

// The reply to an append is lost. The stream keeps only the last event, so that a part of the append cannot be read back.
func TestCopiedEventsInAStreamWithAMaxCountAreStoredOnce(t *testing.T) {
	losingReplies(t, func(t *testing.T, srv *eventstoretest.Server, lose func(int32)) {
		c := srv.Client(t)
		events := []eventstore.EventData{{ID: uuid.New(), Type: "a"}, {ID: uuid.New(), Type: "b"}}
		_, err := c.Append(t.Context(), "from", eventstore.NoStream, events)
		require.NoError(t, err)
		_, err = c.SetMetadata(t.Context(), "to", eventstore.NoStream, eventstore.StreamMetadata{MaxCount: 1})
		require.NoError(t, err)
		lose(1)
		_, err = c.Append(t.Context(), "to", eventstore.Any, events)
		last, readErr := c.LastEvent(t.Context(), "to")
		require.NoError(t, readErr)
		require.EqualValues(t, 1, last.Event.Number, "the events are stored twice, and the append returns %v", err)
	})
}
