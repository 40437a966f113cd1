package sagalink

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// NewListener is listener.New for a listener of a saga. cfg is a listener.Config on $all, with a Store and without
// partitions. Package listener sets it.
var NewListener func(
	c *eventstore.Client, cfg any, handler func(context.Context, eventstore.ResolvedEvent) error, role Role,
) (Listener, error)

// Role says how a listener takes part in the one lease of its saga. The leader acquires and renews that lease, and the
// members work while it has it. A member has a lease too, which it never renews, and which only fences its saves.
//
// The saga knows which events its steps have missed, so a listener with a role continues at a checkpoint with any
// filter. The zero Role is that of an ordinary listener.
type Role struct {
	// Listeners is how many listeners of the saga handle events.
	Listeners int

	// Lead is set for the leader, which calls it each time it has acquired the lease. If the store has no leases, lease
	// is the store. ctx ends with the lease. The leader handles events afterwards, and calls end before it releases the
	// lease.
	Lead func(ctx context.Context, lease Store) (end func(), err error)
	// MayHandOver is asked when the leader wants a standby to try. If it returns false, the leader goes on.
	MayHandOver func() bool
	// IsIdle says that the leader handles no events, and only holds the lease.
	IsIdle bool

	// Join is set for a member. It blocks until the leader has the lease. The member then works until term ends, and
	// calls leave.
	Join func(ctx context.Context) (term context.Context, leave func(), err error)
	// Leader is the name of a member's leader.
	Leader string
	// LeaderError returns the LeaseError of a member's leader.
	LeaderError func() error
}

// IsSet reports whether the role is that of a leader or a member.
func (r *Role) IsSet() bool { return r.Lead != nil || r.IsMember() }

// IsMember reports whether the role is that of a member.
func (r *Role) IsMember() bool { return r.Join != nil }

// Store is a listener.Store or a listener.Lease.
type Store interface {
	Load(ctx context.Context, name string) (eventstore.Checkpoint, error)
	Save(ctx context.Context, name string, at eventstore.Checkpoint) error
}

// Listener is the inside of a listener.Listener.
type Listener interface {
	// Public returns the *listener.Listener.
	Public() any
	// Progress says how far the listener is: from memory while it is subscribed in this process, or else from its
	// store.
	Progress(ctx context.Context) (Progress, error)
	// Reached searches for the oldest event that the listener holds or has yet to handle, and returns a checkpoint
	// before it. Progress can be earlier, because it passes the events that are left out only from time to time.
	Reached(ctx context.Context) (eventstore.Checkpoint, error)
	// Stored loads the progress from store, and fails if it does not belong to the history of the server.
	Stored(ctx context.Context, store Store) (_ Progress, exists bool, _ error)
	// Fence takes the lease of a member at once, so that no other instance can save its checkpoint any more.
	Fence(ctx context.Context) (Store, error)
	// LeaseError returns why the store fails to grant the lease, or nil. It makes no request.
	LeaseError() error
}

// Progress says which events a listener has handled: all before At, except those in Held, which can also lie after At.
type Progress struct {
	At   eventstore.Checkpoint
	Held []eventstore.Position // oldest first
}

// Complete returns the checkpoint before which the listener has handled every event.
func (p Progress) Complete() eventstore.Checkpoint {
	if len(p.Held) > 0 { // with Config.Parallel, a held event can have overtaken one that is not handled yet
		return ordering.Earlier(p.At, eventstore.AtPosition(p.Held[0]))
	}
	return p.At
}
