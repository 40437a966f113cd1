package listener

import (
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// This file has what packages feed and chief need from a listener beyond its public API.

func init() {
	checkpoints.FailureStream = func(listener any) string { return listener.(*Listener).cfg.OnFailure.Stream }
	sharedpages.SetFor = func(listener any, p sharedpages.Pager) { listener.(*Listener).cfg.Pages = p }
}
