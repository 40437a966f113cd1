package listener

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/goeventstore/eventstore"
)

// whileOpen calls work with a context that also ends when the client is closed. The error then matches
// eventstore.ErrClosed. Every wait of a listener or a fan-out ends with its context, so nothing else checks the client.
func whileOpen(ctx context.Context, c *eventstore.Client, work func(context.Context) error) error {
	open, end := context.WithCancel(ctx)
	isClosed := false
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for state := range c.Watch(open) {
			isClosed = state.Phase == eventstore.Closed
		}
		end()
	})
	defer watcher.Wait()
	defer end() // also if work panics
	err := work(open)
	wasEnded := open.Err() != nil
	end()
	watcher.Wait()
	switch {
	case !wasEnded || !isClosed || errors.Is(err, eventstore.ErrClosed):
		return err
	case unlessEnded(open, err) == nil:
		return eventstore.ErrClosed
	}
	return fmt.Errorf("%w: %w", eventstore.ErrClosed, err)
}
