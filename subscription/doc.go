// Package subscription delivers the events of one stream or of all streams: first the stored events from a checkpoint
// on, then new events as they are written. It delivers each event once and in order, also after a lost connection. For
// new events only, begin at eventstore.End. Other clients call this a catch-up subscription.
//
//	sub, err := subscription.Open(ctx, client, subscription.Config{Stream: "orders"})
//	for e, err := range sub.Events(ctx) { ... }
//
// To continue after a restart, a program stores the checkpoint of the last event that it has handled, and passes it as
// Config.From. Package listener does this.
//
// If the program is too slow for new events, the subscription reads them from the stream instead. This does not slow
// down the other calls of the client.
//
// The restore of a backup removes events that a subscription may have delivered, and so can the loss of a leader. New
// events then get the same event numbers, and the subscription does not deliver these, because its checkpoint is already
// after them. It reports that with NoticeBeyond: after each reconnect it checks that the server still has the last event
// that it has received. If the checkpoint is no longer a valid position of $all, the subscription ends with
// eventstore.ErrHistoryChanged. Package listener also checks across restarts, and where a filter has left out events.
//
// # States
//
// A Subscription is a state machine that Recv drives. It has no goroutine of its own.
//
//	subscribing  asks the server to send new events. The server confirms, and
//	             says which event is the last one of the stream
//	reading      reads pages up to this event, while new events wait in memory
//	receiving    returns the new events, except those that the pages had
//	ended        final
//
//	subscribing -> reading      the server has confirmed
//	subscribing -> subscribing  the connection was lost before the confirmation
//	reading     -> receiving    the pages have reached the confirmed event and
//	                            the end of the stream, or the stream does not exist
//	                            or is deleted
//	reading     -> subscribing  the connection was lost
//	receiving   -> subscribing  the connection was lost, more events arrived than
//	                            Config.Buffer allows, or the server ended the
//	                            subscription without a reason, as it does when it
//	                            shuts down
//	any         -> ended        Close, Close of the client, a hard-deleted stream,
//	                            access denied, credentials that the server has
//	                            rejected for 10 minutes, a reply that is not
//	                            valid, an invalid position, or the retry limit
//
// The subscription also tries again when the server replies that it cannot read the stream at the moment. Open does not
// try again when the server rejects the credentials.
//
// Config.OnNotice is called at these moments:
//
//	NoticeResubscribed  subscribing -> reading, except the first time
//	NoticeBeyond        before the first event of a new connection
//	NoticeNoStream,     reading -> receiving, when the stream does not exist
//	NoticeSoftDeleted
//	NoticeCaughtUp      receiving, when Recv has returned the events that had
//	                    arrived while it read pages
//	NoticeRecreated     before the first event after NoticeSoftDeleted
//	NoticeFellBehind    receiving -> subscribing, after NoticeCaughtUp
//	NoticeRetrying      any, before the subscription repeats a request that the
//	                    server has refused
//
// NoticeBeyond, NoticeNoStream and NoticeSoftDeleted are not repeated while their reason lasts.
package subscription
