// Package atomicstore validates an event against all earlier events of its stream, and stores it only if it passes.
//
// Events that are validated together, such as the bids of one auction, form a scope, and each scope is one stream. A
// rule such as "a bid must be higher than all earlier bids" needs the scope's whole history, and holds only if nothing
// else is stored between the decision and the append. [Store.StoreIfValid] guarantees both:
//
//	lots, err := atomicstore.New(client, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents})
//
//	result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 900}, func(ctx context.Context, past []typed.Event[LotEvent]) error {
//		if highest(past) >= 900 {
//			return errTooLow
//		}
//		return nil
//	})
//
// The function is called a validation. Put all checks there, because it is the only place where the history is known to
// be complete.
//
// The store uses optimistic concurrency instead of locks, so any number of processes can write to the same scopes. Each
// append carries the expected version that the validation saw, and after a conflict the validation runs again, so it
// must not have side effects. Pass a [RequestID] to make a request idempotent.
//
// [Store] passes the list of all events to the validation. For scopes with many events, use [FoldedStore], which passes
// a state that is built from them.
//
// If the first events of a scope were deleted, requests fail with [ErrTruncated]. If its whole stream was deleted, the
// scope starts over. Before you delete a stream, store a closing event after which your validations reject everything.
// Otherwise a store that has cached the old events still validates against them.
package atomicstore
