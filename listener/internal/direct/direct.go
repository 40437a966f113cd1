// Package direct lets package listenertest call the handler of a listener that is not running. Run never uses it.
package direct

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Func passes events to a program's handler.
type Func = func(context.Context, []eventstore.ResolvedEvent) error

// Handler is a program's handler, without the type of its transactions. It has either Call or InTx.
type Handler struct {
	// TakesBatches is true for NewBatch and NewTxBatch. The other handlers are called once for each event.
	TakesBatches bool
	// Call calls a handler without transactions.
	Call Func
	// InTx is TxStore.InTx.
	InTx func(ctx context.Context, name string, do func(tx Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error
}

// Tx is an open transaction.
type Tx struct {
	// Call calls the handler in it.
	Call Func
	// Value is the store's own transaction.
	Value any
}

var open func(listener any) (*settings.Settings, Handler)

// Register is called when package listener is initialized. It provides what Open returns, so that the API needs no method for that.
func Register(f func(listener any) (*settings.Settings, Handler)) { open = f }

// Open returns the settings and the handler of a *listener.Listener.
func Open(listener any) (*settings.Settings, Handler) { return open(listener) }

var flush = func(any) error { return nil }

// RegisterFlush is called when package pgxstore is initialized, whose transactions queue statements. f ignores other transactions.
func RegisterFlush(f func(tx any) error) { flush = f }

// Flush runs the statements that the handler has queued, so that the transaction has their locks.
func (tx Tx) Flush() error { return flush(tx.Value) }
