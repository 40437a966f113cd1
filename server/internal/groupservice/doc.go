// Package groupservice runs persistent subscription groups. It creates and deletes them, connects consumers, reads the
// log on their behalf, and writes their checkpoints and parked messages. Package groups decides what happens to each
// message.
//
// feed.go supplies the groups with events and clock ticks. A group on $all reads the log through its filter (log.go),
// and only gRPC clients can change or consume it. To park a message, group.Park (park.go) writes a link to the event
// into $persistentsubscription-STREAM::GROUP-parked.
package groupservice
