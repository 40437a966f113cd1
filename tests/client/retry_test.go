package client_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func eventIDs(t *testing.T, f messages.Frame) (ids []string) {
	t.Helper()
	var m messages.Append
	require.NoError(t, m.Decode(f.Body, nil))
	for _, e := range m.Events {
		ids = append(ids, e.ID.String())
	}
	return ids
}

// The connection is lost before the reply to an append arrives. The client sends the append again with the same event
// ids and a new correlation id.
func TestAnAppendIsSentAgainWithTheSameIds(t *testing.T) {
	var ids [][]string
	var correlation []messages.ID
	play(t, func(p *scripted.Peer) {
		f := p.Want(messages.WriteEvents)
		ids, correlation = append(ids, eventIDs(t, f)), append(correlation, f.ID)
		if p.Number == 1 {
			return // cut
		}
		stored(p, f.ID)
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(2))
		require.NoError(t, err)
		require.Len(t, ids, 2)
		require.Equal(t, ids[0], ids[1])
		require.NotEqual(t, correlation[0], correlation[1])
	})
}

// The second attempt of an append is refused. The first attempt may have been applied.
func TestARefusedResentAppendMayHaveBeenApplied(t *testing.T) {
	for result, is := range map[messages.OperationResult]error{
		messages.StreamDeleted: eventstore.ErrStreamDeleted,
		messages.AccessDenied:  eventstore.ErrAccessDenied,
	} {
		t.Run(result.String(), func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				f := p.Want(messages.WriteEvents)
				if p.Number > 1 {
					p.SendRequest(f.ID, &messages.AppendCompleted{Result: result})
					scripted.Drain(p)
				}
			}, func(t *testing.T, c *eventstore.Client) {
				_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.ErrorIs(t, err, is)
				require.True(t, eventstore.MaybeApplied(err))
				require.ErrorContains(t, err, "(2 attempts, may have been applied)")
			})
		})
	}
}

// 20 calls are in flight when the connection is lost. The client repeats them in the order in which they were made.
func TestLostCallsAreSentAgainInTheirOrder(t *testing.T) {
	const calls = 20
	var again []string
	play(t, func(p *scripted.Peer) {
		for range calls {
			f := p.Want(messages.ReadEvent)
			if p.Number == 1 {
				continue
			}
			var m messages.EventRead
			require.NoError(t, m.Decode(f.Body, nil))
			again = append(again, m.Stream)
			p.SendRequest(f.ID, messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventNotFound, nil, nil, "")))
		}
		if p.Number > 1 {
			scripted.Drain(p)
		}
	}, func(t *testing.T, c *eventstore.Client) {
		var want []string
		var group sync.WaitGroup
		for i := range calls {
			stream := fmt.Sprintf("s-%d", i)
			want = append(want, stream)
			group.Go(func() {
				_, err := c.ReadEvent(t.Context(), stream, eventstore.Start)
				require.ErrorIs(t, err, eventstore.ErrEventNotFound)
			})
			synctest.Wait() // it is on the wire
		}
		group.Wait()
		require.Equal(t, want, again)
	})
}

func TestNotHandledIsRetried(t *testing.T) {
	reasons := []pb.NotHandled_NotHandledReason{
		pb.NotHandled_NotReady, pb.NotHandled_TooBusy, pb.NotHandled_NotLeader, pb.NotHandled_IsReadOnly,
	}
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if len(reasons) > 0 {
				p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reasons[0]}))
				reasons = reasons[1:]
				return true
			}
			stored(p, f.ID)
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		start := time.Now()
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
		require.Equal(t, 400*time.Millisecond, time.Since(start))
	})
}

// The server replies to heartbeats only. Each attempt lasts 7 s, and the write may have been applied.
func TestCallIsRepeatedAfterEachTimeout(t *testing.T) {
	var asked []time.Duration
	var start time.Time
	play(t, func(p *scripted.Peer) {
		alive(p, func(messages.Frame) bool {
			asked = append(asked, time.Since(start))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		start = time.Now()
		_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(1))
		require.Equal(t, 20*time.Second, time.Since(start))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, eventstore.MaybeApplied(err))
		require.Equal(t, []time.Duration{0, 7 * time.Second, 14 * time.Second}, asked)
	})
}

func TestTimeoutResultsAreSentAgain(t *testing.T) {
	results := []messages.OperationResult{messages.PrepareTimeout, messages.CommitTimeout, messages.ForwardTimeout}
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if len(results) == 0 {
				stored(p, f.ID)
				return true
			}
			p.SendRequest(f.ID, &messages.AppendCompleted{Result: results[0]})
			results = results[1:]
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
		require.Empty(t, results)
	})
}

func TestMaxAttempts(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number > 3 {
			scripted.Drain(p) // the client may have closed the connection
			return
		}
		p.Want(messages.WriteEvents) // and cut
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.ErrorIs(t, err, eventstore.ErrRetriesExhausted)
		require.ErrorIs(t, err, eventstore.ErrConnectionLost)
		require.True(t, eventstore.MaybeApplied(err))
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.Equal(t, 3, op.Attempts)
	}, eventstore.WithMaxAttempts(3))
}

// If it is not safe to repeat a request, the call fails with the connection. The error says that the request may have
// been applied.
func TestACallThatMayNotBeRepeatedFailsWithItsConnection(t *testing.T) {
	for _, command := range []messages.Command{messages.TransactionWrite, messages.CreatePersistentSubscription, 0x7F} {
		t.Run(command.String(), func(t *testing.T) {
			sent := 0
			play(t, func(p *scripted.Peer) {
				if p.Number > 1 {
					scripted.Drain(p)
					return
				}
				p.Want(command)
				sent++
			}, func(t *testing.T, c *eventstore.Client) {
				_, err := c.Call(t.Context(), messages.Raw(command, nil))
				require.ErrorIs(t, err, eventstore.ErrConnectionLost)
				require.True(t, eventstore.MaybeApplied(err))
				require.True(t, eventstore.Retryable(err))
				require.Equal(t, 1, sent)
			})
		})
	}
}

// A call pauses because the server is not ready. On a new connection the client sends the call at once, because the
// server may be another one or may have restarted. Before this was fixed, the call waited for the whole pause.
func TestNewConnectionEndsThePauseOfACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c := p.connect(eventstore.WithBackoff(minute))
		time.Sleep(time.Minute)
		p.set(func(n map[string]*playedNode) { n["n1"].state = "Unknown" })
		begun := time.Now()
		time.AfterFunc(time.Second, func() {
			p.set(func(n map[string]*playedNode) { n["n1"].state = "Leader" })
			p.cut("n1")
		})
		var opening sync.WaitGroup
		opening.Go(func() {
			_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.ConnectToPersistentSubscription, nil), window)
			if err != nil {
				t.Error(err)
			}
			if waited := time.Since(begun); waited != time.Second {
				t.Errorf("the exchange was opened after %v", waited)
			}
		})
		pending := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1))
		_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		_, err = pending.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, time.Second, time.Since(begun))
		opening.Wait()
	})
}

// A node that is not the leader refuses several calls. After the first rejection the client connects to the leader. The
// other rejections arrive later on the old connection, and their calls are repeated without a pause.
func TestRejectionOnTheOldConnectionCausesNoPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2")
		p.elect("n1")
		p.set(func(n map[string]*playedNode) { n["n2"].late = 50 * time.Millisecond })
		c, err := eventstore.Connect(t.Context(), "tcp://n2", eventstore.WithDialer(p.Dial), eventstore.WithBackoff(minute))
		require.NoError(t, err)
		begun := time.Now()
		var calls sync.WaitGroup
		for range 5 {
			calls.Go(func() {
				_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
				if err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		require.LessOrEqual(t, time.Since(begun), 300*time.Millisecond)
		require.Equal(t, "n1:1113", c.State().Addr)
		require.NoError(t, c.Close())
	})
}
