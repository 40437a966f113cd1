package client_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

func TestAnExchangeDeliversInOrderAndThenTheCause(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			push(p, p.Want(messages.SubscribeToStream).ID, 0, 50)
		} else {
			scripted.Drain(p)
		}
	}, func(t *testing.T, c *eventstore.Client) {
		x, err := private.Session(c).Open(t.Context(), subscribe, window)
		require.NoError(t, err)
		require.Equal(t, scripted.Addr, x.Addr())
		synctest.Wait()
		require.ErrorIs(t, x.Err(), eventstore.ErrConnectionLost)
		require.Equal(t, 50, x.Held())
		recv(t, x, 0, 50)
		for range 2 {
			_, err = x.Recv(t.Context())
			require.ErrorIs(t, err, eventstore.ErrConnectionLost)
		}
		require.ErrorIs(t, x.Send(t.Context(), subscribe), eventstore.ErrConnectionLost)
		require.NoError(t, x.Close())
		require.ErrorIs(t, x.Err(), eventstore.ErrConnectionLost, "Close does not replace the first error")
	})
}

// RecvMany returns the replies that have arrived, in the order of Recv, up to the length of the slice.
func TestRecvManyTakesWhatIsThere(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number > 1 {
			scripted.Drain(p) // the client may have closed the connection
			return
		}
		id := p.Want(messages.SubscribeToStream).ID
		push(p, id, 0, 10)
		time.Sleep(time.Second)
		push(p, id, 10, 11)
		time.Sleep(time.Second)
	}, func(t *testing.T, c *eventstore.Client) {
		x, err := private.Session(c).Open(t.Context(), subscribe, window)
		require.NoError(t, err)
		synctest.Wait()
		recv(t, x, 0, 1)
		into := make([]messages.Reply, 5)
		next := 1
		for _, want := range []int{5, 4, 1} { // the last call has to wait
			n, err := x.RecvMany(t.Context(), into)
			require.NoError(t, err)
			require.Equal(t, want, n)
			for _, r := range into[:n] {
				require.Equal(t, fmt.Sprint(next), string(r.Body))
				next++
			}
			require.Equal(t, max(10-next, 0), x.Held())
		}
		_, err = x.RecvMany(t.Context(), into)
		require.ErrorIs(t, err, eventstore.ErrConnectionLost)
	})
}

// When the window is full, the exchange ends. Recv still returns what has arrived before. The client tells the server
// to stop, and the connection stays open.
func TestAnExchangeThatIsNotReadOverflows(t *testing.T) {
	tests := map[string]transport.Window{
		"by frames": {Frames: 10, Bytes: 1 << 20},
		"by bytes":  {Frames: 1000, Bytes: 10},
	}
	for name, window := range tests {
		t.Run(name, func(t *testing.T) {
			unsubscribed := false
			play(t, func(p *scripted.Peer) {
				id := p.Want(messages.SubscribeToStream).ID
				push(p, id, 0, 20)
				alive(p, func(f messages.Frame) bool {
					if f.Command == messages.UnsubscribeFromStream {
						unsubscribed = f.ID == id
					} else {
						p.Send(messages.Pong, f.ID, "")
					}
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				x, err := private.Session(c).Open(t.Context(), subscribe, window)
				require.NoError(t, err)
				synctest.Wait()
				require.ErrorIs(t, x.Err(), eventstore.ErrOverflow)
				recv(t, x, 0, 10)
				_, err = x.Recv(t.Context())
				require.ErrorIs(t, err, eventstore.ErrOverflow)
				require.True(t, unsubscribed)
				require.NoError(t, c.Ping(t.Context()))
			})
		})
	}
}

func TestAFrameOverTheWindowIsHeldAlone(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		id := p.Want(messages.SubscribeToStream).ID
		for i := 1; i <= 3; i++ {
			p.Send(messages.StreamEventAppeared, id, fmt.Sprintf("a frame of more than 10 bytes, %d", i))
			if i < 3 {
				p.Want(messages.Ping) // after Recv has returned the frame
			}
		}
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		x, err := private.Session(c).Open(t.Context(), subscribe, transport.Window{Frames: 10, Bytes: 10})
		require.NoError(t, err)
		for i := 1; i <= 3; i++ {
			r, err := x.Recv(t.Context())
			require.NoError(t, err)
			require.Contains(t, string(r.Body), fmt.Sprint(i))
			require.NoError(t, x.Send(t.Context(), messages.Raw(messages.Ping, nil)))
		}
	})
}

func TestFirstRecvReturnsARejection(t *testing.T) {
	rejections := []struct {
		command messages.Command
		is      error
	}{{messages.NotAuthenticated, eventstore.ErrNotAuthenticated}, {messages.BadRequest, nil}}
	for _, a := range rejections {
		t.Run(a.command.String(), func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				p.Send(a.command, p.Want(messages.SubscribeToStream).ID, "no")
				scripted.Drain(p)
			}, func(t *testing.T, c *eventstore.Client) {
				x, err := private.Session(c).Open(t.Context(), subscribe, window)
				require.NoError(t, err)
				_, err = x.Recv(t.Context())
				if a.is != nil {
					require.ErrorIs(t, err, a.is)
				} else {
					var refused *eventstore.ServerError
					require.ErrorAs(t, err, &refused)
					require.Equal(t, "no", refused.Message)
				}
			})
		})
	}
}

func TestExchangeContinuesWhenTheContextOfRecvEnds(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		id := p.Want(messages.SubscribeToStream).ID
		push(p, id, 0, 1)
		time.Sleep(2 * time.Second)
		push(p, id, 1, 2)
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		x, err := private.Session(c).Open(t.Context(), subscribe, window)
		require.NoError(t, err)
		recv(t, x, 0, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		_, err = x.Recv(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(start))
		recv(t, x, 1, 2)
		require.NoError(t, x.Close())
		_, err = x.Recv(t.Context())
		require.ErrorIs(t, err, eventstore.ErrClosed)
	})
}
