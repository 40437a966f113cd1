package eventsrc

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/internal/app/listenererr"
)

// ReadModel is a consumer that handles events asynchronously after they are stored, such as a *listener.Listener.
type ReadModel interface {
	// WaitFor returns nil once the events of a stream have been handled up to and including the given number. For the
	// number -1 it does not wait, but still returns listener.ErrNotFollowed if it receives no events of the stream.
	WaitFor(ctx context.Context, stream string, number int64) error
}

// WaitFor blocks until a read model has handled the events that the tokens identify, so that your next query sees them:
//
//	after, err := accounts.Update(ctx, "7", deposit)
//	...
//	err = eventsrc.WaitFor(ctx, balances, after.Token())
//
// The read model must receive the events of every token's stream, and ctx should have a deadline. WaitFor returns the
// first error that the read model reports; see listener.Listener.WaitFor. For a transaction, use [WaitForTx].
func WaitFor(ctx context.Context, model ReadModel, tokens ...Token) error {
	for _, t := range tokens {
		if err := model.WaitFor(ctx, t.Stream, t.Sequence); err != nil {
			return err
		}
	}
	return nil
}

// WaitForTx is like [WaitFor] for all tokens of a transaction, but leaves out the streams that the read model does not
// follow. If it follows none of them, you are waiting for the wrong read model, and the error matches
// listener.ErrNotFollowed. For a transaction that stored no events, WaitForTx returns nil.
func WaitForTx(ctx context.Context, model ReadModel, result TxResult) error {
	var followed []Token
	for _, t := range result.Tokens {
		// Ask whether the read model follows this stream. Waiting for event -1 returns at once with the answer.
		err := model.WaitFor(ctx, t.Stream, -1)
		if !errors.Is(err, listenererr.ErrNotFollowed) {
			// Keep the token even if the read model ignores this type of event. The wait below then reports that.
			followed = append(followed, t)
		}
	}

	if len(followed) == 0 {
		// The caller has picked the wrong read model. Wait for all streams anyway, to get the error that says so.
		followed = result.Tokens
	}
	return WaitFor(ctx, model, followed...)
}
