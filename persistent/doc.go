// Package persistent creates persistent subscriptions and consumes their messages. The server keeps the state of a
// persistent subscription, which is called a group here. It sends each event of a stream to one of the clients that
// have joined the group. The client acknowledges the event when it is processed, or gives it back.
//
//	cfg := persistent.Config{Stream: "orders", Group: "billing", Window: 64}
//	sub, err := persistent.CreateAndJoin(ctx, client, cfg, persistent.DefaultSettings())
//	err = sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error { ... })
//
// Run acknowledges a message when its handler returns nil. RunEvents does the same with a handler of package listener.
// A program that calls Recv itself then calls m.Ack, m.Nack or m.RetryAfter.
//
// Every event is delivered at least once. An event is delivered again, to this client or another, when it was not
// acknowledged in time or when the connection was lost before the server had the acknowledgement. Its ID stays the
// same, and handlers must accept it twice. An event that has no retry left is parked instead. Servers from 20.10.2 on
// count a lost connection as a failure, so that Settings.MaxRetries should be at least 1.
//
// Servers before 4.0 may lose events: they store the first event number that is not acknowledged, and continue after it
// when they load the group again, which they do at their start, after a change of the leader, and after Update.
//
// Messages are decoded in groups, and acknowledgements are sent together, so that a message costs few allocations.
// Messages that were decoded together share memory. Keep a Clone of an event instead of the Message when it is needed
// for long.
//
// # States
//
// A Subscription is a state machine that Recv drives. It has no goroutine of its own, only timers for acknowledgements
// and delayed retries.
//
//	joining  asks the server to join the group, on a new exchange with a new correlation ID
//	joined   receives messages and sends acknowledgements
//	ended    final
//
//	joining -> joined   the server has confirmed
//	joining -> joining  the connection was lost, or the server did not reply.
//	                    After the first confirmation also when the group has no
//	                    room, because the server may still count the old
//	                    connection
//	joining -> ended    the group does not exist, access was denied, the
//	                    credentials are wrong, the group has no room at the first
//	                    attempt, or the attempts are spent
//	joined  -> joining  the connection was lost, more messages arrived than the
//	                    window allows, or the server dropped the subscription
//	                    without a reason, as it does when the group is updated or
//	                    deleted and when the node is no longer the leader
//	joined  -> ended    access was denied, the credentials are wrong, the server
//	                    sent a message that is not valid, or it has stopped the
//	                    group because the stream is deleted for ever
//	any     -> ended    Close, and Close of the client
//
// With each return to joining, the server takes back all messages that were not acknowledged. Messages that wait for
// Recv are dropped. Acknowledgements that were not sent are dropped too. NoticeLost counts them. Ack and Nack return
// ErrStale for an older message. When the group was deleted, the next attempt to join ends with ErrGroupNotFound.
package persistent
