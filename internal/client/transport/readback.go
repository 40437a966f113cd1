package transport

import (
	"context"

	"github.com/goeventstore/eventstore/messages"
)

// Do sends the append, and waits until it has its result or ctx is done.
func (w *Write) Do(ctx context.Context) error {
	err := w.Call.Do(ctx)
	if w.mayConflictWithItself(err) {
		w.readBack(ctx)
	}
	w.settleDoubt(err)
	return err
}

// mayConflictWithItself reports whether a completed append has got a conflict that one of its earlier attempts may have
// caused. err is the error of the call.
func (w *Write) mayConflictWithItself(err error) bool {
	if err != nil || w.Completed.Result != messages.WrongExpectedVersion {
		return false
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	return w.outcomeUnknown
}

// readBack lets the stored events decide whether a conflict is a success, a definite failure, or stays in doubt.
func (w *Write) readBack(ctx context.Context) {
	found, err := w.t.ReadBack(ctx, w.credentials, &w.Append)
	switch {
	case err != nil:
		w.Undecided = err
	case found.Events > 0:
		w.Completed = found.reply()
	default:
		w.mu.Lock()
		w.outcomeUnknown = false
		w.mu.Unlock()
	}
}

// reply returns what a server replies to an append that it already has, which includes -1 for the log positions.
func (f Found) reply() messages.AppendCompleted {
	return messages.AppendCompleted{
		Result:  messages.Success,
		First:   f.First,
		Last:    f.First + int64(f.Events) - 1,
		Commit:  -1,
		Prepare: -1,
	}
}
