package core

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// The events that a scavenge writes.
const (
	scavengesStream         = "$scavenges"
	typeScavengeStarted     = "$scavengeStarted"
	typeScavengeCompleted   = "$scavengeCompleted"
	scavengesMetadata       = `{"$maxAge":2592000}`
	scavengesMetadata20     = `{"$maxAge":2592000,"$acl":{"$r":"$ops","$w":[],"$d":[],"$mr":[],"$mw":[]}}` // from 20.6 on
	textScavengeInProgress  = "Scavenge already in progress."
	scavengeResultSucceeded = "Success"
	scavengeResultFailed    = "Failed"
)

// scavenge is one run. A separate goroutine finds the records that can be removed, and the writer then removes them in
// small steps. At the end it compacts the store, and other requests wait for that.
type scavenge struct {
	request *Request
	id      uuid.UUID
	stream  string
	began   time.Time // the start of the run
	v       View      // with the time of the start of the run
	stop    <-chan struct{}

	found store.Scavenged // set by the separate goroutine, like saved and err
	saved int64
	err   error
}

// StartScavenge asks the writer to begin a scavenge. It does not wait for the end.
func (n *Node) StartScavenge(by *access.User) {
	r := n.NewRequest()
	r.Command, r.User = messages.ScavengeDatabase, by
	n.submitLocal(r, func(*Outcome) {})
}

// startScavenge begins a run. The request gets its reply when the run ends; newer versions reply when it begins. As on
// a real server, a run that is in progress is reported even to users who may not start one.
func (w *writer) startScavenge(r *Request) error {
	atOnce := r.atOnce || w.node.Dialect.Generation >= Generation50
	if w.scavenge != nil {
		r.Scavenged = scavengeCompleted(pb.ScavengeDatabaseCompleted_InProgress, textScavengeInProgress)
		if atOnce {
			r.Scavenged = scavengeBegun(pb.ScavengeDatabaseResponse_InProgress, w.scavenge.id)
		}
		return nil
	}
	s := &scavenge{request: r, id: w.newID(), began: time.Now(), stop: w.node.Stop}
	s.stream = scavengesStream + "-" + s.id.String()
	if !r.User.IsOperator() {
		text := textAccessDenied
		r.Scavenged = scavengeCompleted(pb.ScavengeDatabaseCompleted_Failed, text)
		if atOnce {
			r.Scavenged = &pb.ScavengeDatabaseResponse{Result: pb.ScavengeDatabaseResponse_Unauthorized.Enum()}
		}
		return w.writeCompleted(s, scavengeResultFailed, &text)
	}
	w.scavenge = s
	w.node.scavenging.Store(&s.id)
	if atOnce {
		r.Scavenged = scavengeBegun(pb.ScavengeDatabaseResponse_Started, s.id)
	}
	metadata := scavengesMetadata
	if w.node.Dialect.Generation >= Generation20 {
		metadata = scavengesMetadata20
	}
	if _, _, err := w.write(metaPrefix+s.stream, TypeMetadata, 1, []byte(metadata)); err != nil {
		return err
	}
	started := scavengeStarted{ID: s.id.String(), Endpoint: w.node.endpoint}
	if w.node.Dialect.Generation == Generation2110 {
		started.scavengeOptions = &scavengeOptions{MergeChunks: true, Threads: 1}
	}
	_, _, err := w.write(s.stream, typeScavengeStarted, 1, encodeTrace(&started))
	return err
}

// scavengeStarted is the data of the first event of a run.
type scavengeStarted struct {
	ID       string `json:"scavengeId"`
	Endpoint string `json:"nodeEndpoint"`
	*scavengeOptions
}

// scavengeOptions are in this event on 21.10 only.
type scavengeOptions struct {
	AlwaysKeepScavenged bool `json:"alwaysKeepScavenged"`
	MergeChunks         bool `json:"mergeChunks"`
	StartFromChunk      int  `json:"startFromChunk"`
	Threads             int  `json:"threads"`
}

// runScavenge starts the goroutine that finds what can be removed. The start of the run is committed by then.
func (w *writer) runScavenge() {
	s := w.scavenge
	now := w.batchTime
	s.v = w.node.View()
	s.v.now = func() time.Time { return now }
	w.node.running.Go(func() {
		if wait := w.node.events.BeforeScavenge; wait != nil {
			s.err = wait(context.Background())
		}
		if s.err == nil {
			s.found, s.err = w.store.Scavenge(s.canRemove)
		}
		Signal(w.scavenging)
	})
}

// canRemove reports whether a record can be removed.
func (s *scavenge) canRemove(r *store.Record) (bool, error) {
	select {
	case <-s.stop:
		return false, ErrClosed
	default:
	}
	gone, err := s.isObsolete(r)
	if gone {
		s.saved += int64(len(r.Encoded))
	}
	return gone, err
}

// isObsolete follows the rules of a real server. It keeps tombstones and the last event of each stream, whatever the
// metadata say. It also keeps the parts of transactions, because positions inside a commit refer to them.
func (s *scavenge) isObsolete(r *store.Record) (bool, error) {
	switch {
	case r.Kind == store.Void || r.Kind == store.Blank:
		return true, nil
	case r.Kind == store.Pending || r.Number == store.DeletedNumber:
		return false, nil
	}
	info, err := s.v.Info(r.Stream)
	switch {
	case err != nil:
		return false, err
	case info.Deleted:
		return true, nil
	case r.Number >= info.Last:
		return false, nil
	case r.Number < info.Min:
		return true, nil
	}
	oldest, err := s.v.oldestReadable(&info)
	return err == nil && r.Created < oldest, nil // if the limit cannot be computed, no event is too old
}

// stepScavenge removes some of the records that were found. After the last step it ends the run.
func (w *writer) stepScavenge() {
	s := w.scavenge
	if s.found != nil {
		more, err := s.found.Apply()
		if err == nil && more {
			Signal(w.scavenging)
			return
		}
		if s.err = err; err == nil { // also if nothing was found, because an earlier run may have ended before this step
			s.err = w.store.Compact(s.stop)
		}
	}
	w.scavenge = nil
	w.node.scavenging.Store(nil)
	w.beginBatch()
	result, text := pb.ScavengeDatabaseCompleted_Success, (*string)(nil)
	name := scavengeResultSucceeded
	if s.err != nil {
		failure := fmt.Sprintf("Error while scavenging DB: %s.", s.err)
		result, text, name = pb.ScavengeDatabaseCompleted_Failed, &failure, scavengeResultFailed
	}
	err := w.writeCompleted(s, name, text)
	if err == nil {
		err = w.store.Commit()
	}
	if err != nil { // the records are removed, whether or not this is in the log
		w.rollback(err)
	} else {
		w.notifyFollowers()
	}
	if s.request == nil { // it got its reply when the run began
		return
	}
	m := &pb.ScavengeDatabaseCompleted{Result: &result, Error: text, TotalSpaceSaved: &s.saved}
	took := int32(min(time.Since(s.began).Milliseconds(), 1<<31-1))
	m.TotalTimeMs = &took
	s.request.Scavenged = m
	w.reply(s.request)
	w.flush()
}

// writeCompleted writes the last event of a run and the links to all of its events. A real server writes the first link
// when the first event is committed, which for a short run is after the last event.
func (w *writer) writeCompleted(s *scavenge, result string, text *string) error {
	var chunk *int // the last chunk that was scavenged: from 21.10 on
	if w.node.Dialect.Generation >= Generation2110 {
		chunk = new(int)
	}
	last, ok, err := w.write(s.stream, typeScavengeCompleted, 1, encodeTrace(struct {
		ID       string  `json:"scavengeId"`
		Endpoint string  `json:"nodeEndpoint"`
		Result   string  `json:"result"`
		Error    *string `json:"error"`
		Took     string  `json:"timeTaken"`
		Saved    int64   `json:"spaceSaved"`
		Chunk    *int    `json:"maxChunkScavenged,omitempty"`
	}{s.id.String(), w.node.endpoint, result, text, timeSpan(time.Since(s.began)), s.saved, chunk}))
	for n := int64(0); ok && err == nil && n <= last; n++ {
		_, _, err = w.write(scavengesStream, TypeLink, 0, fmt.Appendf(nil, "%d@%s", n, s.stream))
	}
	return err
}

// write stages an event of the server itself and returns its number. It returns false if the stream is hard-deleted.
func (w *writer) write(stream, eventType string, contentType int32, data []byte) (number int64, ok bool, err error) {
	r := Request{Write: messages.Append{Stream: stream, Expected: ExpectAny, Events: []messages.NewEvent{
		{ID: w.newID(), Type: eventType, ContentType: contentType, Data: data},
	}}}
	err = w.append(&r)
	return r.Answer.First, r.Answer.Result == messages.Success, err
}

// encodeTrace encodes the data of an event that a scavenge writes.
func encodeTrace(v any) []byte {
	b, _ := json.MarshalIndent(v, "", "  ")
	return b
}

// timeSpan formats a duration as .NET does.
func timeSpan(d time.Duration) string {
	const day = 24 * time.Hour
	days := ""
	if d >= day {
		days = fmt.Sprintf("%d.", d/day)
	}
	text := fmt.Sprintf("%s%02d:%02d:%02d", days, d%day/time.Hour, d%time.Hour/time.Minute, d%time.Minute/time.Second)
	if ticks := d % time.Second / 100; ticks > 0 {
		text += fmt.Sprintf(".%07d", ticks)
	}
	return text
}

// scavengeBegun returns the reply of versions that reply when a run begins.
func scavengeBegun(result pb.ScavengeDatabaseResponse_ScavengeResult, id uuid.UUID) *pb.ScavengeDatabaseResponse {
	return &pb.ScavengeDatabaseResponse{Result: &result, ScavengeId: proto.String(id.String())}
}

// scavengeCompleted returns the reply to a request that did not start a run.
func scavengeCompleted(result pb.ScavengeDatabaseCompleted_ScavengeResult, text string) *pb.ScavengeDatabaseCompleted {
	return &pb.ScavengeDatabaseCompleted{Result: &result, Error: &text, TotalTimeMs: new(int32), TotalSpaceSaved: new(int64)}
}
