package listener

import "github.com/goeventstore/eventstore/internal/app/checkpoints"

// This file lets package feed find the events that its listeners have skipped or parked.

func init() {
	checkpoints.FailureStream = func(listener any) string { return listener.(*Listener).cfg.OnFailure.Stream }
}
