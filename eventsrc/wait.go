package eventsrc

import "context"

// ReadModel is a consumer that handles events asynchronously after they are stored, such as a *listener.Listener.
type ReadModel interface {
	// WaitFor returns nil once the events of a stream have been handled up to and including the given number.
	WaitFor(ctx context.Context, stream string, number int64) error
}

// WaitFor blocks until a read model has handled the events that the tokens identify, so that your next query sees them:
//
//	after, err := accounts.Update(ctx, "7", deposit)
//	...
//	err = eventsrc.WaitFor(ctx, balances, after.Token())
//
// The read model must receive the events of every token's stream, and ctx should have a deadline. WaitFor returns the
// first error that the read model reports; see the WaitFor method of listener.Listener.
func WaitFor(ctx context.Context, model ReadModel, tokens ...Token) error {
	for _, t := range tokens {
		if err := model.WaitFor(ctx, t.Stream, t.Sequence); err != nil {
			return err
		}
	}
	return nil
}
