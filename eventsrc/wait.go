package eventsrc

import "context"

// ReadModel is something that handles stored events a moment later, such as a *listener.Listener.
type ReadModel interface {
	// WaitFor returns nil when the events of a stream are handled, up to the event with this number.
	WaitFor(ctx context.Context, stream string, number int64) error
}

// WaitFor waits until a read model has handled the events of the tokens, so that the next query finds them:
//
//	after, err := accounts.Update(ctx, "7", deposit)
//	...
//	err = eventsrc.WaitFor(ctx, balances, after.Token())
//
// The read model must follow the stream of each token. WaitFor returns its first error; see listener.Listener.WaitFor. Give
// ctx a deadline.
func WaitFor(ctx context.Context, model ReadModel, tokens ...Token) error {
	for _, t := range tokens {
		if err := model.WaitFor(ctx, t.Stream, t.Sequence); err != nil {
			return err
		}
	}
	return nil
}
