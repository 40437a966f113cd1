package client_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// play runs a test in virtual time with a scripted server. The pauses between attempts are exactly 100 ms.
func play(t *testing.T, serve func(p *scripted.Peer), test func(t *testing.T, c *eventstore.Client), opts ...eventstore.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network := scripted.Listen(t, scripted.Identified(serve))
		opts = append([]eventstore.Option{
			eventstore.WithDialer(network.Dial),
			eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(100 * time.Millisecond) }),
		}, opts...)
		c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, opts...)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		test(t, c)
		synctest.Wait() // until the script has sent everything
	})
}

// alive replies to heartbeats, ignores the client's replies to them, and calls f for all other frames. It returns when the
// client closes the connection or f returns false.
func alive(p *scripted.Peer, f func(messages.Frame) bool) {
	for {
		frame, err := p.Reader.Next()
		if err != nil {
			return
		}
		if frame.Command == messages.HeartbeatRequest {
			b, _ := messages.AppendFrame(nil, frame.ID, nil, messages.Raw(messages.HeartbeatResponse, nil))
			if _, err := p.Conn.Write(b); err != nil {
				return // the client has closed the connection
			}
			continue
		}
		if frame.Command == messages.HeartbeatResponse {
			continue
		}
		if !f(frame) {
			return
		}
	}
}

func stored(p *scripted.Peer, id messages.ID) {
	p.SendRequest(id, &messages.AppendCompleted{HasPosition: true, Prepare: 100, Commit: 100, HasCurrent: true})
}

// emptyPage is the reply with which the search for an append finds nothing.
func emptyPage() messages.Request {
	page := messages.StreamPage{EndOfStream: true, Next: -1}
	return messages.Raw(messages.ReadStreamEventsBackwardCompleted, page.AppendTo(nil))
}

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

// The server is never ready. The call ends exactly with its context, and the error also contains the reason of the
// retries. Nothing was applied.
func TestACallEndsWithItsContextWhateverTheServerSays(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{}))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 1050*time.Millisecond)
		defer cancel()
		start := time.Now()
		_, err := c.Append(ctx, "s", eventstore.NoStream, numbered(1))
		require.Equal(t, 1050*time.Millisecond, time.Since(start))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, eventstore.ErrNotReady)
		require.False(t, eventstore.MaybeApplied(err))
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

// The reply to the first attempt arrives after its timeout. The client discards it and uses that of the second attempt.
func TestLateReplyIsDiscarded(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		var first messages.ID
		alive(p, func(f messages.Frame) bool {
			if first == (messages.ID{}) {
				first = f.ID
				return true
			}
			p.SendRequest(first, &messages.AppendCompleted{Result: messages.WrongExpectedVersion})
			stored(p, f.ID)
			stored(p, f.ID) // twice
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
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

func TestDeleteReadsTheStreamBeforeARetry(t *testing.T) {
	tests := []struct {
		name    string
		hard    bool
		found   messages.ReadEventResult
		deletes int
	}{
		{"soft, it is gone", false, messages.ReadEventNoStream, 1},
		{"soft, it is gone for ever", false, messages.ReadEventStreamDeleted, 1},
		{"soft, it is there", false, messages.ReadEventNotFound, 2},
		{"hard, it is gone for ever", true, messages.ReadEventStreamDeleted, 1},
		{"hard, it is softly gone", true, messages.ReadEventNoStream, 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			deletes := 0
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					switch f.Command {
					case messages.DeleteStream:
						if deletes++; deletes == 1 {
							return false // cut
						}
						p.SendRequest(f.ID, messages.Of(messages.DeleteStreamCompleted, &pb.DeleteStreamCompleted{CommitPosition: proto.Int64(7)}))
					case messages.ReadEvent:
						p.SendRequest(f.ID, messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, tt.found, nil, nil, "")))
					case messages.WriteEvents: // the user may only delete
						p.SendRequest(f.ID, &messages.AppendCompleted{Result: messages.AccessDenied})
					}
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				remove := c.Delete
				if tt.hard {
					remove = c.HardDelete
				}
				_, err := remove(t.Context(), "s", eventstore.Any)
				require.NoError(t, err)
				require.Equal(t, tt.deletes, deletes)
			})
		})
	}
}

// The server never reports the result of a delete, or its reply is malformed. The client reads the stream, and repeats
// the delete after a pause or not at all.
func TestDeleteWithoutAResultIsRetriedWithPauses(t *testing.T) {
	replies := map[string]struct {
		reply   messages.Request
		is      error
		deletes int
	}{
		"CommitTimeout": {messages.Of(messages.DeleteStreamCompleted, &pb.DeleteStreamCompleted{Result: pb.OperationResult_CommitTimeout.Enum()}), eventstore.ErrTimeout, 10},
		"garbage":       {messages.Raw(messages.DeleteStreamCompleted, []byte{0xff}), eventstore.ErrProtocol, 1},
		"another kind":  {messages.Raw(messages.Pong, nil), eventstore.ErrProtocol, 1},
	}
	for name, a := range replies {
		t.Run(name, func(t *testing.T) {
			deletes := 0
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					switch f.Command {
					case messages.DeleteStream:
						deletes++
						p.SendRequest(f.ID, a.reply)
					case messages.WriteEvents:
						p.SendRequest(f.ID, &messages.AppendCompleted{Result: messages.WrongExpectedVersion})
					default:
						p.SendRequest(f.ID, messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventNotFound, nil, nil, "")))
					}
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				ctx, cancel := context.WithTimeout(t.Context(), 950*time.Millisecond)
				defer cancel()
				_, err := c.Delete(ctx, "s", eventstore.Any)
				require.ErrorIs(t, err, a.is)
				require.True(t, eventstore.MaybeApplied(err))
				require.Equal(t, a.deletes, deletes)
			})
		})
	}
}

// The server is away for a minute. Calls wait until it is back, or until their contexts end.
func TestCallsWaitWhileThereIsNoServer(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			return
		}
		alive(p, func(f messages.Frame) bool {
			p.Send(messages.Pong, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		synctest.Wait()
		require.Equal(t, eventstore.Reconnecting, c.State().Phase)
		require.ErrorIs(t, c.State().Err, eventstore.ErrConnectionLost)
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, eventstore.Connected, c.State().Phase)
	})
}

// A call that was never sent says why there is no connection.
func TestCallWithoutAConnectionNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		srv, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
		require.NoError(t, srv.Close())
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = c.Append(ctx, "s", eventstore.NoStream, numbered(1))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "connection refused")
		require.False(t, eventstore.MaybeApplied(err))
		require.NoError(t, c.Close())
	})
}

func TestShutdownLetsCallsFinish(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		f := p.Want(messages.WriteEvents)
		time.Sleep(time.Second)
		stored(p, f.ID)
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.NoError(t, err)
		})
		synctest.Wait()
		start := time.Now()
		require.NoError(t, c.Shutdown(t.Context()))
		require.Equal(t, time.Second, time.Since(start))
		group.Wait()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrClosed)
	})
}

func TestShutdownClosesTheClientWhenItsContextEnds(t *testing.T) {
	play(t, scripted.Drain, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.ErrorIs(t, err, eventstore.ErrClosed)
			require.True(t, eventstore.MaybeApplied(err))
		})
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, c.Shutdown(ctx), context.DeadlineExceeded)
		group.Wait()
	})
}

// Close ends calls that are sent, calls that wait for a connection, and calls that pause before a retry.
func TestCloseEndsEveryCall(t *testing.T) {
	states := map[string]func(p *scripted.Peer){
		"sent":               scripted.Drain,
		"without connection": func(p *scripted.Peer) { p.Want(messages.ReadEvent) },
		"waiting for a pause": func(p *scripted.Peer) {
			alive(p, func(f messages.Frame) bool {
				p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{}))
				return true
			})
		},
	}
	for name, serve := range states {
		t.Run(name, func(t *testing.T) {
			play(t, serve, func(t *testing.T, c *eventstore.Client) {
				var group sync.WaitGroup
				for range 10 {
					group.Go(func() {
						_, err := c.ReadEvent(t.Context(), "s", eventstore.Start)
						require.ErrorIs(t, err, eventstore.ErrClosed)
					})
				}
				synctest.Wait()
				require.NoError(t, c.Close())
				group.Wait()
			})
		})
	}
}

func TestCallsOverTheLimitWaitInLine(t *testing.T) {
	var order []string
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			time.Sleep(time.Second)
			order = append(order, string(f.Body))
			p.Send(messages.Pong, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		for i := range 5 {
			group.Go(func() {
				_, err := c.Call(t.Context(), messages.Raw(messages.Ping, fmt.Appendf(nil, "%d", i)))
				require.NoError(t, err)
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		_, err := c.Call(ctx, messages.Raw(messages.WriteEvents, nil))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, eventstore.MaybeApplied(err), "the call was never sent")
		group.Wait()
		require.Equal(t, []string{"0", "1", "2", "3", "4"}, order)
	}, eventstore.WithMaxInFlight(1))
}

func TestMalformedReplies(t *testing.T) {
	tests := map[string]messages.Request{
		"of another kind":     messages.Raw(messages.ReadEventCompleted, nil),
		"not decodable":       messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0xff}),
		"more than was asked": messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0x0a, 0, 0x0a, 0, 0x0a, 0}),
		"of an unknown kind":  messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0x10, 9}),
		"leading nowhere":     messages.Raw(messages.ReadStreamEventsForwardCompleted, (&messages.StreamPage{Next: 0}).AppendTo(nil)),
	}
	for name, reply := range tests {
		t.Run(name, func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					p.SendRequest(f.ID, reply)
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(2)) {
					require.ErrorIs(t, err, eventstore.ErrProtocol)
					require.False(t, eventstore.Retryable(err))
					return
				}
				t.Fatal("no error")
			})
		})
	}
}
