// Package atomicstore stores an event only if a function of the program accepts it, after all events that were stored
// before it.
//
// The events are grouped in scopes, such as the bids of one auction. Each scope is a stream. Rules such as "a bid must
// be higher than all earlier ones" need the whole past of the scope, and no other event may be stored between the
// decision and the append:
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
// The function is called a validation. All checks belong there, because only there the past is complete. It runs again
// when another process has stored an event in the scope, so it must not have side effects.
//
// Any number of processes can store events in the same scopes. They need no lock: each append has the
// expected version that the validation has seen, and the server refuses it if there are newer events.
//
// Store gives a validation the list of all events. FoldedStore gives it a state that is computed from them, for scopes
// with many events.
//
// A scope whose first events were deleted has the error ErrTruncated. A scope whose whole stream was deleted begins again.
// Do not delete a stream while a store uses it, because the store may still have the old events in memory.
package atomicstore
