// Package listener calls a handler for each event of a stream, in order and at least once. It saves a checkpoint in a
// store, and the next run continues after that checkpoint.
//
//	l, err := listener.New(client, listener.Config{
//		Name:   "balances",
//		Stream: "$ce-account",
//		Store:  listener.FileStore("checkpoints"),
//	}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
//		return updateBalance(ctx, e) // e.Event is nil for a link to a deleted event
//	})
//	if err != nil {
//		return err
//	}
//	return l.Run(ctx) // until ctx ends
//
// There are three kinds of listener:
//
//   - New calls the handler with one event at a time. With Config.Parallel it handles events with different keys at
//     the same time.
//   - NewBatch calls the handler with many events, for example to insert many rows with one statement.
//   - NewTx calls the handler in a transaction of a database, which also stores the checkpoint. What the handler
//     writes in that transaction is written exactly once. Packages boltstore and sqlstore have stores for it.
//
// Listener.WaitFor waits until the listener has handled a write, so that a query finds it in the read model.
//
// A Fanout delivers the new events of one subscription to many consumers in the process. It has no checkpoint. With
// Config.Fanout, many listeners share its subscription.
//
// # Which stream to follow
//
// A listener follows one stream. It can be a stream of the application, the stream of a category ($ce-account) or of
// an event type ($et-opened), which the projections of the server write, or eventstore.AllStreams.
//
// Without projections, follow eventstore.AllStreams with Where: eventstore.StreamPrefix("account-"). This delivers
// the events of the category, with these differences:
//
//   - By default only administrators may read all streams. Other users get ErrAccessDenied, even if they may read
//     $ce-account.
//   - The checkpoint is a position and not an event number. A checkpoint of one of the two streams cannot be used for
//     the other.
//   - Events are not delivered through links, so that ResolvedEvent.Link is nil.
//   - Events of deleted and truncated streams are delivered until a scavenge has removed them. $ce-account delivers
//     their links, with a nil ResolvedEvent.Event.
//
// Where: eventstore.Category("account") is the same without links and system events, and catches up faster on a server
// that has secondary indexes. Where can also name an index, as in eventstore.StreamPrefix("$idx-et-opened"). The server
// writes an index after the log. The listener loses no events because of that, but OnCaughtUp, Status.Lag and
// Status.Behind only know the events that the index has.
//
// Without Where, eventstore.AllStreams also delivers the links that projections write, with the events that they
// point to, and the events in which a StreamStore saves checkpoints.
//
// # Events that are handled again
//
// The checkpoint is saved only after the events before it were handled, or given up as Config.OnFailure says. After a
// crash, the next run handles the events after the last saved checkpoint again. Config.SaveEvery and Config.SaveAfter
// limit their number. By default these are the events of up to a second. With NewBatch and Config.SaveEvery it is one
// batch. With NewTx no result is stored twice, but what the handler does outside the transaction can happen again.
//
// # After the restore of a backup
//
// New events then reuse the numbers and positions of lost events, and the listener would skip those before its checkpoint.
// So it keeps the id of an event with the checkpoint, and compares it with the server when it starts and after each
// reconnect. If the server has another event there, Run returns eventstore.ErrHistoryChanged, and if it has none yet,
// ErrBeyondEnd. To continue, correct what the handler has written, and save a checkpoint from before the change with
// Store.Save. A store of your own needs CheckpointID for the check to work across restarts.
//
// # States
//
// Listener.Status returns the state of a listener:
//
//	idle       Run was not called yet, or the listener loads the checkpoint and subscribes
//	waiting    another instance has the lease, or the store cannot be reached to acquire it
//	following  the listener handles events as they arrive
//	retrying   the handler or the store has failed. The listener tries again after a wait
//	paused     Pause, Patch or ReplayFailed keeps the listener from handling events
//	stopped    Run has returned. It can be called again
//
// These events change the state:
//
//	idle, stopped       -> waiting    Run, if the store is a Leaser
//	waiting             -> idle       the lease is acquired, and OnInit has returned
//	stopped             -> idle       Run, if the store is not a Leaser, and OnInit has returned
//	idle                -> following  the checkpoint is loaded, and the server has confirmed the subscription
//	following           -> retrying   the handler returned an error or panicked, or a transaction of NewTx has failed
//	retrying            -> following  a further call succeeded, or the listener has given up on the event
//	following, retrying -> idle       another process has moved the checkpoint back (only with NewTx), the
//	                                  checkpoint is past the end of the stream and is checked again, or the
//	                                  subscription has ended with an error that can end by itself
//	idle, following, retrying -> paused  Pause, Patch or ReplayFailed
//	paused              -> idle       Resume was called, and no Patch or ReplayFailed is running
//	all but stopped     -> waiting    the lease is lost, or may be lost
//	all                 -> stopped    ctx has ended, Stop was called, or Run returns an error
//
// With Config.Parallel, a listener that is retrying still handles events with other keys.
//
// A listener that was paused while it was waiting or stopped goes to paused instead of idle. A lost connection does
// not change the state. The subscription connects again, and no event is lost or delivered twice.
//
// The methods work in every state:
//
//   - Run returns an error if the listener is already running.
//   - Stop does nothing if the listener is not running.
//   - Pause waits for the current call of the handler and for the checkpoint to be saved. If no event is being
//     handled, it returns the checkpoint at once.
//   - Resume waits until the listener follows the stream again. It returns at once if the listener waits for the
//     lease or is not running.
//   - Patch, RunPatch and ReplayFailed pause the listener while they run, and then resume it unless Pause was called.
//     They do not need the lease, and also work if the listener is not running.
package listener
