package listener

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// SkippedStream returns the name of the stream in which the named listener records the events that [RetryThenSkip] has
// skipped.
func SkippedStream(name string) string { return "skipped-" + name }

// linkTo is the event type of links.
const linkTo = "$>"

// maxErrorText is how many bytes of a handler's error are stored.
const maxErrorText = 8 << 10

// Failure describes an event that a listener has skipped or parked.
type Failure struct {
	// Event holds the failed event, with the failure record as its Link. Event.Event is nil if the event can no longer
	// be read.
	Event    eventstore.ResolvedEvent
	Listener string // Config.Name of the listener
	Stream   string // with Number, the event as the listener received it, which is the link if there was one
	Number   int64
	Attempts int    // handler calls, including those made by ReplayFailed
	Error    string // error message of the last call
}

// failureRecord is the metadata of the link to an event that a listener has given up on.
type failureRecord struct {
	Listener string `json:"listener"`
	Stream   string `json:"stream"`
	Number   int64  `json:"number"`
	Attempts int    `json:"attempts"`
	Error    string `json:"error"`
}

// Failures returns an iterator over the skipped or parked events that are recorded in stream, oldest first. Pass the
// stream that you gave to [RetryThenPark], or [SkippedStream] for [RetryThenSkip]. A stream that does not exist has no
// failures. [Listener.ReplayFailed] removes the events that it has handled.
func Failures(
	ctx context.Context, c *eventstore.Client, stream string, opts ...eventstore.ReadOption,
) iter.Seq2[Failure, error] {
	return func(yield func(Failure, error) bool) {
		for e, err := range c.ReadStream(ctx, stream, eventstore.Start, opts...) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				return
			}
			if err != nil {
				yield(Failure{}, err)
				return
			}
			if f, ok := parseFailure(e); ok && !yield(f, nil) {
				return
			}
		}
	}
}

// parseFailure returns false for an event that no listener has written.
func parseFailure(e eventstore.ResolvedEvent) (Failure, bool) {
	var m failureRecord
	if e.Link == nil || json.Unmarshal(e.Link.Metadata, &m) != nil || m.Attempts == 0 {
		return Failure{}, false
	}
	return Failure{Event: e, Listener: m.Listener, Stream: m.Stream, Number: m.Number, Attempts: m.Attempts, Error: m.Error}, true
}

// failureStream returns the stream for events that the policy gives up on, or "" if it never gives up.
func (cfg *Config) failureStream() string {
	switch cfg.OnFailure.action {
	case skip:
		return SkippedStream(cfg.Name)
	case park:
		return cfg.OnFailure.stream
	default:
		return ""
	}
}

// replayName returns the name of the checkpoint of ReplayFailed.
func (cfg *Config) replayName() string { return cfg.Name + "/failed" }

// isOwnFailure reports whether e is a link that this listener has stored for a failed event. A listener of $all
// receives these links too.
func (s *settings) isOwnFailure(e *eventstore.ResolvedEvent) bool {
	return e.Link != nil && e.Link.Stream == s.cfg.failureStream()
}

// storeFailure stores a link to an event that is given up on, with the error and the number of attempts.
//
// When the run ends before the checkpoint is saved, the next run stores the same link again. Both have the same id,
// so that the server keeps only one. After ReplayFailed the event can fail again, for example because the listener has
// begun again from the start. Then the link must be stored again although the server knows the id. So the id also
// depends on the checkpoint of ReplayFailed, and on where it has truncated the stream.
func (s *step) storeFailure(ctx context.Context) error {
	l, e, stream := s.settings, s.events[0], s.cfg.failureStream()
	o := e.Original()
	m := failureRecord{Listener: l.cfg.Name, Stream: o.Stream, Number: o.Number, Attempts: s.attempts, Error: s.lastError.Error()}
	if before, ok := parseFailure(e); ok && o.Stream == stream { // ReplayFailed has read it
		m.Stream, m.Number, m.Attempts = before.Stream, before.Number, before.Attempts+m.Attempts
	}
	m.Error = strings.ToValidUTF8(m.Error[:min(len(m.Error), maxErrorText)], "")
	metadata, err := json.Marshal(m)
	if err != nil {
		return err
	}
	current, err := l.client.Metadata(ctx, stream, l.cfg.CallOptions...)
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	var target []byte
	if e.Event != nil {
		target = fmt.Appendf(nil, "%d@%s", e.Event.Number, e.Event.Stream)
	} else {
		target = e.Link.Data // the same target, which cannot be read: a link to the link would not be resolved
	}
	replayed, err := l.cfg.Store.Load(ctx, l.cfg.replayName())
	if err != nil && !errors.Is(err, ErrNoCheckpoint) {
		return fmt.Errorf("record the failed event: load the checkpoint of ReplayFailed: %w", err)
	}
	name := fmt.Appendf(nil, "%q %q %q %d %d", stream, l.cfg.Name, o.Stream, o.Number, current.TruncateBefore)
	if err == nil {
		name = fmt.Appendf(name, " %v", replayed)
	}
	id := uuid.NewSHA1(uuid.NameSpaceURL, name)
	_, err = l.client.Append(ctx, stream, eventstore.Any, []eventstore.EventData{
		{ID: id, Type: linkTo, Data: target, Metadata: metadata},
	}, l.cfg.CallOptions...)
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	return nil
}
