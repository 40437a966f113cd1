package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Servers up to 4.x reply to a scavenge when it has finished. Servers from 5.0 on reply when it has started.
func TestScavengeAnswers(t *testing.T) {
	for name, test := range map[string]struct {
		answer proto.Message
		want   eventstore.ScavengeResult
		err    error
	}{
		"finished": {
			&pb.ScavengeDatabaseCompleted{Result: pb.ScavengeDatabaseCompleted_Success.Enum(), TotalTimeMs: proto.Int32(1500), TotalSpaceSaved: proto.Int64(7)},
			eventstore.ScavengeResult{Took: 1500 * time.Millisecond, Saved: 7},
			nil,
		},
		"in progress": {
			&pb.ScavengeDatabaseCompleted{Result: pb.ScavengeDatabaseCompleted_InProgress.Enum(), Error: new("Scavenge already in progress."), TotalTimeMs: proto.Int32(0), TotalSpaceSaved: proto.Int64(0)},
			eventstore.ScavengeResult{},
			eventstore.ErrScavengeInProgress,
		},
		"denied": {
			&pb.ScavengeDatabaseCompleted{Result: pb.ScavengeDatabaseCompleted_Failed.Enum(), Error: new("Access denied."), TotalTimeMs: proto.Int32(6), TotalSpaceSaved: proto.Int64(0)},
			eventstore.ScavengeResult{},
			eventstore.ErrAccessDenied,
		},
		"started": {
			&pb.ScavengeDatabaseResponse{Result: pb.ScavengeDatabaseResponse_Started.Enum(), ScavengeId: new("id")},
			eventstore.ScavengeResult{ID: "id"},
			nil,
		},
		"started, zeros left out": {&pb.ScavengeDatabaseResponse{ScavengeId: new("id")}, eventstore.ScavengeResult{ID: "id"}, nil},
		"one runs":                {&pb.ScavengeDatabaseResponse{Result: pb.ScavengeDatabaseResponse_InProgress.Enum()}, eventstore.ScavengeResult{}, eventstore.ErrScavengeInProgress},
		"unauthorized":            {&pb.ScavengeDatabaseResponse{Result: pb.ScavengeDatabaseResponse_Unauthorized.Enum()}, eventstore.ScavengeResult{}, eventstore.ErrAccessDenied},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					if f.Command == messages.FilteredReadAllEventsForward { // servers before 20.6 do not know it
						p.Send(messages.BadRequest, f.ID, "")
						return true
					}
					time.Sleep(time.Hour) // far longer than an attempt of any other call
					p.SendRequest(f.ID, messages.Of(messages.ScavengeDatabaseCompleted, test.answer))
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				result, err := c.Scavenge(t.Context())
				require.ErrorIs(t, err, test.err)
				require.Equal(t, test.want, result)
			}, eventstore.WithHeartbeat(2*time.Hour, time.Hour))
		})
	}
}

// Servers from 22.6 on send no reply to a user who may not scavenge. They reply to all others at once, so the timeout
// of other calls applies.
func TestAScavengeWithoutAReplyEnds(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command == messages.FilteredReadAllEventsForward {
				denied := messages.AllPage{Result: messages.ReadAllAccessDenied}
				p.SendRequest(f.ID, messages.Raw(messages.ReadAllEventsForwardCompleted, denied.AppendTo(nil)))
			}
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		_, err := c.Scavenge(t.Context())
		require.ErrorIs(t, err, eventstore.ErrTimeout)
		require.ErrorContains(t, err, "who are not administrators or operators")
		require.Equal(t, 7*time.Second, time.Since(begun))
	})
}
