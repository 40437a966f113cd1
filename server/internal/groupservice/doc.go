// Package groupservice runs the groups of persistent subscriptions: it creates and deletes them, connects consumers,
// reads the log for the groups and writes their checkpoints and parked messages. What a group does with a message is
// decided by package groups.
//
// The groups get their events and the time in feed.go.
//
// A group on $all reads the log through its filter, see log.go. Only gRPC clients can change or consume it.
//
// A message is parked by group.Park in park.go: it writes a link to the event to the stream
// $persistentsubscription-STREAM::GROUP-parked.
package groupservice
