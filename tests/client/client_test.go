package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

func TestCallSendsAnyMessage(t *testing.T) {
	c := embedded(t)
	reply, err := c.Call(t.Context(), messages.Raw(messages.Ping, []byte("hello")))
	require.NoError(t, err)
	require.Equal(t, messages.Reply{Command: messages.Pong, Body: []byte("hello")}, reply)
	reply, err = c.Call(t.Context(), messages.Raw(messages.Authenticate, nil))
	require.NoError(t, err)
	require.Equal(t, messages.Authenticated, reply.Command)
	_, err = c.Call(t.Context(), messages.Raw(0x7F, nil))
	var refused *eventstore.ServerError
	require.ErrorAs(t, err, &refused)
	require.ErrorContains(t, err, "Could not unwrap network package for command 127.")
	require.False(t, eventstore.MaybeApplied(err), "the server refused it")
	reply, err = c.Call(t.Context(), &messages.Append{Stream: "s", Expected: 5, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}})
	require.NoError(t, err, "a result code is not an error of Call")
	var m messages.AppendCompleted
	require.NoError(t, m.Decode(reply.Body))
	require.Equal(t, messages.WrongExpectedVersion, m.Result)
	_, err = c.Call(t.Context(), &messages.StreamRead{Stream: "s", From: -2, Count: 1})
	require.ErrorAs(t, err, &refused)
}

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

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		phases := make(chan eventstore.Phase, 100)
		watch := func(ctx context.Context) {
			for s := range c.Watch(ctx) {
				phases <- s.Phase
			}
			close(phases)
		}
		go watch(ctx)
		synctest.Wait()
		l.mu.Lock()
		l.refuse = errors.New("no server")
		l.mu.Unlock()
		l.cut()
		synctest.Wait()
		l.mu.Lock()
		l.refuse = nil
		l.mu.Unlock()
		time.Sleep(time.Minute)
		synctest.Wait()
		cancel()
		var got []eventstore.Phase
		for p := range phases {
			if len(got) == 0 || got[len(got)-1] != p { // a failed attempt is a change of the state, but not of the phase
				got = append(got, p)
			}
		}
		require.Equal(t, []eventstore.Phase{eventstore.Connected, eventstore.Reconnecting, eventstore.Connected}, got)

		for range c.Watch(t.Context()) {
			break // the caller may leave the loop
		}
		phases = make(chan eventstore.Phase, 100)
		go watch(t.Context())
		synctest.Wait()
		require.NoError(t, c.Close())
		require.Equal(t, eventstore.Connected, <-phases)
		require.Equal(t, eventstore.Closed, <-phases)
		_, more := <-phases
		require.False(t, more, "Watch ends with the client")
		require.NoError(t, srv.Close())
	})
}

func TestAnUnknownPhaseDoesNotPanic(t *testing.T) {
	require.Equal(t, "Phase(-1)", eventstore.Phase(-1).String())
	require.Equal(t, "Phase(4)", eventstore.State{Phase: 4}.String())
}
