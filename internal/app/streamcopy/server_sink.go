package streamcopy

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/nameid"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// ToServer returns a [Sink] that writes to a server. It is faster if the user is allowed to read $all.
func ToServer(s Server) *ServerSink {
	return &ServerSink{Server: s, appendSize: maxAppendSize, Projections: make(map[string]ProjectionState)}
}

// ServerSink is a server as a [Sink].
type ServerSink struct {
	Server
	writer

	// AskProjection, if not nil, asks the server's HTTP API whether the projection with a name is running.
	AskProjection func(ctx context.Context, name string) ProjectionState
	// Projections has the answers of RunsProjection so far.
	Projections map[string]ProjectionState

	part       logRange  // the range of the log that was read last
	appendSize int       // how many bytes an append may have
	verifiedAt time.Time // when the copied events were last read back from the target to verify them
	sized      bool      // we have already probed the server for the largest append that it accepts

	IsAdmin            bool   // the user is an administrator
	cannotReadDefaults bool   // the user may not read the default access lists
	checkedRules       string // holds the access settings at the last check; if they change, we recheck all streams
	checkedLogins      bool   // we have already tested whether the target runs without authentication
	protected          string // the name of one stream that not everyone may read, as an example for warnings
	protections        map[string]*protection
}

// handleWriteError handles a failed write to one stream. It returns nil if the other streams can still be copied.
func (p *Plan) handleWriteError(s *Stream, err error) error {
	ofStream := errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted) ||
		errors.Is(err, eventstore.ErrTooLarge)
	switch {
	case engine.IsConflict(err):
		s.fail("%s: %w", eventDiffers, err)
	case ofStream:
		s.fail("%w", err)
	default:
		return err
	}

	if p.InUse {
		return nil
	}
	return ErrIncomplete
}

func (t *ServerSink) serverSink() *ServerSink { return t }

// BetweenRounds implements [Sink].
func (*ServerSink) BetweenRounds(context.Context, *Plan) error { return nil }

// Store implements [Sink].
func (t *ServerSink) Store(ctx context.Context, p *Plan, events func() error) error {
	return t.protecting(ctx, func() error {
		// Only the copied events need to be written in order, so the streams can be set up concurrently.
		err := each(ctx, p.Round, func(ctx context.Context, s *Stream) error { return p.handleWriteError(s, t.prepare(ctx, p, s)) })
		if err != nil {
			return err
		}
		return t.writeAll(ctx, p, events)
	})
}

// Finish implements [Sink].
func (t *ServerSink) Finish(ctx context.Context, p *Plan) error {
	t.checkProjections(ctx, p, true)
	return t.awaitProtections(ctx, p, t.verifiedAt)
}

// fillersAtOnce caps memory use when a stream is padded with dummy events to preserve its event numbers.
const fillersAtOnce = 1000

// FillerID returns the ID of a dummy event that pads a stream. It is deterministic, so links to it can be recognized.
func FillerID(stream string, number int64) uuid.UUID {
	return nameid.New(uuid.NameSpaceURL, []byte(scope.FillerType+"/"+strconv.FormatInt(number, 10)+"@"+stream))
}

// prepare readies a stream on the target for its events. It writes the metadata, and then a placeholder for each
// deleted event, so that the remaining events keep their numbers.
func (t *ServerSink) prepare(ctx context.Context, p *Plan, s *Stream) error {
	isAlreadyDeleted := s.From.Soft && !s.deletes
	if s.failed() || s.To.Hard || s.From.Hard || isAlreadyDeleted {
		return nil
	}
	// Write the metadata first, so that its ACL protects the events from the moment they arrive.
	if err := t.writeMetadata(ctx, p, s); err != nil {
		return err
	}

	// Pad the stream with dummy events, so that the real ones keep their numbers. The metadata hides the dummies.
	for next := s.To.Last + 1; next < s.First; next += fillersAtOnce {
		fillers := make([]eventstore.EventData, min(s.First-next, fillersAtOnce))
		for i := range fillers {
			id := FillerID(s.Name, next+int64(i))
			fillers[i] = eventstore.EventData{ID: id, Type: scope.FillerType}
		}
		if err := t.appendAll(ctx, p, s.Name, next, fillers); err != nil {
			return err
		}
	}
	return nil
}

// WriteStream writes a stream that is not part of the plan: its metadata, the fillers before event number first, and
// then events. to is the stream's present state. Options.InUse does not apply.
func (t *ServerSink) WriteStream(
	ctx context.Context, progress *Progress, name string, to State, metadata []byte, first int64, events []eventstore.EventData,
) error {
	s := &Stream{Name: name, From: NoStream, To: to, First: first}
	s.From.Metadata = metadata
	exact := &Plan{Options: Options{Progress: progress}}
	if err := t.prepare(ctx, exact, s); err != nil {
		return err
	}
	return t.appendAll(ctx, exact, name, max(first, to.Last+1), events)
}

// writeMetadata copies a stream's metadata, such as its ACL and retention limits, to the target.
func (t *ServerSink) writeMetadata(ctx context.Context, p *Plan, s *Stream) error {
	for to, attempts := s.To, 1; ; attempts++ {
		metadata := p.MetadataFor(s, &to)
		s.prepared = to.Version
		if hasMetadata(&to, metadata, p.InUse || s.From.Soft) {
			return nil
		}

		if len(metadata) == 0 {
			metadata = []byte("{}")
		}
		written, err := t.setMetadata(ctx, s.Name, to.Version, metadata)
		s.prepared = written.Last
		switch {
		// Our write has undeleted the stream. The server now follows up with a metadata write of its own, to keep the
		// old events hidden. Predict the result of that write, because a read could come too early to see it.
		case err == nil && to.Soft:
			to.Soft = false
			to.Copied = true
			to.Version = written.Last + 1
			to.Metadata = streammeta.Restored(metadata, to.Last+1)
			continue
		case !engine.IsConflict(err) || attempts >= 10:
			return err
		}

		if err := errors.Join(pause.For(ctx, 50*time.Millisecond), t.readMetadata(ctx, s.Name, &to)); err != nil {
			return err
		}
	}
}

// hasMetadata reports whether a stream on the target already has the given metadata, so that no write is needed.
func hasMetadata(to *State, metadata []byte, acceptEquivalent bool) bool {
	// Demand an exact match if we wrote the target's metadata, since a copy should keep the source's bytes. If someone
	// else wrote it, or the caller set acceptEquivalent, equivalent JSON is good enough.
	if !acceptEquivalent && (to.Copied || to.Version == eventstore.NoStream) && len(metadata) > 0 {
		return bytes.Equal(metadata, to.Metadata)
	}
	return streammeta.Same(metadata, to.Metadata)
}

func (t *ServerSink) setMetadata(
	ctx context.Context, name string, expected eventstore.ExpectedVersion, metadata []byte,
) (eventstore.WriteResult, error) {
	e := eventstore.EventData{ID: uuid.New(), Type: streammeta.EventType, JSON: true, Data: metadata}
	// Tag the event ID, so that we can later distinguish our own metadata writes from those of applications.
	copy(e.ID[len(e.ID)-len(copiedIDSuffix):], copiedIDSuffix)
	return t.AppendOne(ctx, streammeta.Prefix+name, expected, e)
}
