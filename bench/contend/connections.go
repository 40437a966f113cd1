package contend

import (
	"errors"
	"fmt"
)

// newConnections is the load of a Task with NewConnection.
type newConnections struct {
	task    *Task
	connect func(*Task) (Load, error)
}

// Run implements Load. Its time includes connecting, because some clients connect only at their first call.
func (n newConnections) Run(turn *Turn) (ops int64, err error) {
	for turn.Next() {
		load, err := n.connect(n.task)
		if err != nil {
			return ops, fmt.Errorf("connect: %w", err)
		}
		ofStep, err := load.Run(newTurn(1))
		ops += ofStep
		if err := errors.Join(err, load.Close()); err != nil {
			return ops, err
		}
	}
	return ops, nil
}

// Close implements Load.
func (newConnections) Close() error { return nil }

// open returns the load of a task.
func (t *Task) open(connect func(*Task) (Load, error)) (Load, error) {
	if t.NewConnection {
		return newConnections{task: t, connect: connect}, nil
	}
	return connect(t)
}
