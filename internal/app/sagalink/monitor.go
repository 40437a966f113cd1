package sagalink

import "github.com/goeventstore/eventstore/internal/app/checkpoints"

// RecordPrefix begins the name of each stream in which a saga keeps records of its own, and TypePrefix the type of each
// such record. Both are stored formats.
const (
	RecordPrefix = "saga_"
	TypePrefix   = "$saga-"
)

// DeadlinesOf counts the deadlines of a *saga.Saga by their full names, such as "settlement/lot/due". It leaves out
// those that are not running, and makes no request. Package saga sets it.
var DeadlinesOf func(saga any) map[string]checkpoints.Deadlines
