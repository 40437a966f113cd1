package compat

import (
	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// set has keys of a type whose values can be compared with ==.
type set[T comparable] map[T]bool

// Users can compare the values of these structures and have them as keys of a map. A new field of a slice, map or
// function type would end that. The API texts do not say it.
var (
	_ set[eventstore.CallEndInfo]
	_ set[eventstore.CallStartInfo]
	_ set[eventstore.ConnectInfo]
	_ set[eventstore.DialInfo]
	_ set[eventstore.DisconnectInfo]
	_ set[eventstore.From]
	_ set[eventstore.HeartbeatInfo]
	_ set[eventstore.LateFrameInfo]
	_ set[eventstore.OpError]
	_ set[eventstore.Position]
	_ set[eventstore.ResolvedEvent]
	_ set[eventstore.RetryInfo]
	_ set[eventstore.ScavengeResult]
	_ set[eventstore.ServerError]
	_ set[eventstore.State]
	_ set[eventstore.Stats]
	_ set[eventstore.SystemSettings]
	_ set[eventstore.Window]
	_ set[eventstore.WriteResult]
	_ set[eventstore.WrongVersionError]
	_ set[admin.Consumer]
	_ set[admin.GroupSettings]
	_ set[admin.Info]
	_ set[admin.Member]
	_ set[admin.ParkedMessage]
	_ set[admin.Projection]
	_ set[cluster.Member]
	_ set[listener.AttachOptions]
	_ set[listener.ConsumerStats]
	_ set[listener.Failure]
	_ set[listener.FanoutStats]
	_ set[listener.Policy]
	_ set[listener.Status]
	_ set[messages.AllRead]
	_ set[messages.AppendCompleted]
	_ set[messages.EventRead]
	_ set[messages.StreamRead]
	_ set[persistent.Notice]
	_ set[persistent.Settings]
	_ set[persistent.Stats]
	_ set[server.Dialect]
	_ set[server.RolledBack]
	_ set[subscription.Notice]
	_ set[subscription.Stats]
)
