package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Call and Open send every command of a client unchanged, and return its reply unchanged. Only the connection itself
// sends heartbeats.
func TestEveryCommand(t *testing.T) {
	exchange := messages.Command(0) // opens an exchange, which gets any reply
	none := messages.Command(0xFF)  // has no reply
	replies := map[messages.Command]messages.Command{
		messages.Ping:                            messages.Pong,
		messages.WriteEvents:                     messages.WriteEventsCompleted,
		messages.TransactionStart:                messages.TransactionStartCompleted,
		messages.TransactionWrite:                messages.TransactionWriteCompleted,
		messages.TransactionCommit:               messages.TransactionCommitCompleted,
		messages.DeleteStream:                    messages.DeleteStreamCompleted,
		messages.ReadEvent:                       messages.ReadEventCompleted,
		messages.ReadStreamEventsForward:         messages.ReadStreamEventsForwardCompleted,
		messages.ReadStreamEventsBackward:        messages.ReadStreamEventsBackwardCompleted,
		messages.ReadAllEventsForward:            messages.ReadAllEventsForwardCompleted,
		messages.ReadAllEventsBackward:           messages.ReadAllEventsBackwardCompleted,
		messages.FilteredReadAllEventsForward:    messages.FilteredReadAllEventsForwardCompleted,
		messages.FilteredReadAllEventsBackward:   messages.FilteredReadAllEventsBackwardCompleted,
		messages.SubscribeToStream:               exchange,
		messages.FilteredSubscribeToStream:       exchange,
		messages.ConnectToPersistentSubscription: exchange,
		messages.UnsubscribeFromStream:           none,
		messages.PersistentSubscriptionAckEvents: none,
		messages.PersistentSubscriptionNakEvents: none,
		messages.CreatePersistentSubscription:    messages.CreatePersistentSubscriptionCompleted,
		messages.DeletePersistentSubscription:    messages.DeletePersistentSubscriptionCompleted,
		messages.UpdatePersistentSubscription:    messages.UpdatePersistentSubscriptionCompleted,
		messages.ScavengeDatabase:                messages.ScavengeDatabaseCompleted,
		messages.Authenticate:                    messages.Authenticated,
		messages.IdentifyClient:                  messages.ClientIdentified,
	}
	for command, want := range replies {
		t.Run(command.String(), func(t *testing.T) {
			got := make(chan messages.Frame, 2)
			play(t, func(p *scripted.Peer) {
				opened := false
				for {
					f, err := p.Reader.Next()
					if err != nil {
						return
					}
					if string(f.Body) != "body" { // a heartbeat, or the end of the exchange
						continue
					}
					f.Body = append([]byte(nil), f.Body...)
					got <- f
					switch want {
					case exchange:
						if !opened { // a reply to the next command would arrive after the exchange has ended
							p.Send(messages.SubscriptionConfirmation, f.ID, "reply")
						}
						opened = true
					case none:
					default:
						p.Send(want, f.ID, "reply")
					}
				}
			}, func(t *testing.T, c *eventstore.Client) {
				request := messages.Raw(command, []byte("body"))
				switch want {
				case exchange:
					x, err := private.Session(c).Open(t.Context(), request, transport.Window{Frames: 1, Bytes: 100})
					require.NoError(t, err)
					reply, err := x.Recv(t.Context())
					require.NoError(t, err)
					require.Equal(t, "reply", string(reply.Body))
					require.NoError(t, x.Send(t.Context(), request))
					require.Equal(t, command, (<-got).Command)
					require.NoError(t, x.Close())
				case none:
					_, err := c.Call(t.Context(), request)
					require.ErrorIs(t, err, eventstore.ErrTimeout, "the command has no reply, so it needs an exchange")
					require.True(t, eventstore.MaybeApplied(err))
				default:
					reply, err := c.Call(t.Context(), request)
					require.NoError(t, err)
					require.Equal(t, want, reply.Command)
					require.Equal(t, "reply", string(reply.Body))
				}
				f := <-got
				require.Equal(t, command, f.Command)
				require.Equal(t, "body", string(f.Body))
			}, eventstore.WithTimeout(time.Second))
		})
	}
}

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
