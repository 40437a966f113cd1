// Package persistent creates and consumes persistent subscriptions, called groups here. The server keeps a group's
// state and sends each event of its stream to one of the processes that have joined the group. These are its workers,
// also known as competing consumers. A worker acknowledges (acks) a [Message] once it has processed it, or rejects
// (nacks) it.
//
//	cfg := persistent.Config{Stream: "orders", Group: "billing"}
//	sub, err := persistent.CreateAndJoin(ctx, client, cfg, persistent.DefaultSettings())
//	if err != nil {
//		return err
//	}
//	defer sub.Close()
//	return sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error {
//		return sendInvoice(ctx, m.Event)
//	})
//
// [Subscription.Run] acks a message when the handler returns nil, and [Subscription.RunEvents] does the same for a
// listener's handler. If you call [Subscription.Recv] yourself, answer each message with [Message.Ack], [Message.Nack]
// or [Message.RetryAfter]. To manage groups separately from their workers, use [Create], [Update], [Delete] and
// [Join].
//
// # Delivery guarantees
//
// Every event is delivered at least once, so handlers must be idempotent. For an effect such as an email, use
// Stream.Call of package eventsrc. An event is redelivered with the same ID, to this worker or another, if it is not
// acknowledged in time or the connection is lost before the ack arrives. When its last retry fails or times out, it is
// parked, which moves it to the group's dead-letter stream. Since 20.10.2, a lost connection uses up a retry too, but
// over gRPC it never parks a message; see [Settings.MaxRetries].
//
// Servers older than 4.0 can lose events. They store the number of the first unacknowledged event but resume after it
// when they reload the group, which happens at startup, after a failover and after Update.
//
// # Logs
//
// A worker logs these messages to the client's logger:
//
//   - "a persistent subscription has a problem": a message is retried, the window stays full, or the worker has lost
//     the group.
//   - "message parked": the worker has parked a message. The server does not report those that it parks itself.
//   - "a handler panicked while Run was stopping": a handler panicked after the context of Run was done. Its message is
//     delivered again.
//   - "a persistent subscription has ended": Run returns a permanent error, for example because the group was deleted.
//
// # Memory
//
// To keep allocations low, messages are decoded and acknowledged in batches, and the messages of a batch share memory.
// If you need an event for long, keep the result of [eventstore.ResolvedEvent.Clone] instead of the Message.
package persistent
