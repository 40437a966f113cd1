package transfer

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// ToServer returns a [Sink] that writes to a server. It is faster if the user is allowed to read $all.
func ToServer(s Server) Sink {
	return &serverSink{Server: s, appendSize: maxAppendSize, groupSink: groupSink{translators: make(map[string]*translator)}}
}

type serverSink struct {
	Server
	groupSink
	writer

	part       span // that was read last
	appendSize int  // how many bytes an append may have
	sized      bool // the server has accepted this size

	admin         bool   // the user is an administrator
	unknown       bool   // the user may not read the default access lists
	checkedRules  string // the default access lists of both sides at the last check
	checkedLogins bool
	protected     string // a stream that not everybody may read
	protections   map[string]*protection
}

// tolerate returns an error that ends the run. With InUse, an error about one stream only makes this stream fail.
func (p *plan) tolerate(s *stream, err error) error {
	ofStream := errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted) ||
		errors.Is(err, eventstore.ErrTooLarge)
	switch {
	case engine.IsConflict(err):
		s.fail("%s: %w", differs, err)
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

func (t *serverSink) store(ctx context.Context, p *plan, events func() error) error {
	return t.protecting(ctx, func() error {
		err := each(ctx, p.round, func(ctx context.Context, s *stream) error { return p.tolerate(s, t.prepare(ctx, p, s)) })
		if err != nil {
			return err
		}
		return t.writeAll(ctx, p, events)
	})
}

func (t *serverSink) finish(ctx context.Context, p *plan) error {
	written := time.Now()
	if err := t.addGroups(ctx, p); err != nil {
		return err
	}
	t.checkProjections(ctx, p, true)
	return t.settleProtections(ctx, p, written)
}

// fillersAtOnce is how many fillers are made at a time.
const fillersAtOnce = 1000

// fillerID returns the ID of a filler, by which a link to it is recognized too.
func fillerID(stream string, number int64) uuid.UUID {
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte(scope.FillerType+"/"+strconv.FormatInt(number, 10)+"@"+stream))
}

// prepare writes the metadata of a stream, and then its fillers. So no reader sees a filler, or an event without its
// access list. Neither has a place in the order of $all, so all streams of a round are prepared side by side.
func (t *serverSink) prepare(ctx context.Context, p *plan, s *stream) error {
	if s.failed() || s.to.hard || s.from.hard || s.from.soft && !s.deletes {
		return nil
	}
	if err := t.writeMetadata(ctx, p, s); err != nil {
		return err
	}
	for next := s.to.last + 1; next < s.first; next += fillersAtOnce {
		fillers := make([]eventstore.EventData, min(s.first-next, fillersAtOnce))
		for i := range fillers { // each run makes the same ids
			id := fillerID(s.name, next+int64(i))
			fillers[i] = eventstore.EventData{ID: id, Type: scope.FillerType}
		}
		if err := t.appendAll(ctx, p, s.name, next, fillers); err != nil {
			return err
		}
	}
	return nil
}

func (t *serverSink) writeMetadata(ctx context.Context, p *plan, s *stream) error {
	for to, attempts := s.to, 1; ; attempts++ {
		metadata := p.metadataFor(s, &to)
		if s.prepared = to.version; hasMetadata(&to, metadata, p.InUse || s.from.soft) {
			return nil
		}
		if len(metadata) == 0 {
			metadata = []byte("{}")
		}
		written, err := t.setMetadata(ctx, s.name, to.version, metadata)
		switch s.prepared = written.Last; {
		case err == nil && to.soft: // the server restores the stream, and writes the metadata again with its own $tb
			to.soft, to.copied, to.version, to.metadata = false, true, written.Last+1, streammeta.Restored(metadata, to.last+1)
			continue
		case !engine.IsConflict(err) || attempts >= 10:
			return err
		}
		if err := errors.Join(pause.For(ctx, 50*time.Millisecond), t.readMetadata(ctx, s.name, &to)); err != nil {
			return err
		}
	}
}

// hasMetadata reports whether a state has these metadata. Those that a run has written must have the same bytes, unless
// the meaning is enough.
func hasMetadata(to *state, metadata []byte, meaning bool) bool {
	if !meaning && (to.copied || to.version == eventstore.NoStream) && len(metadata) > 0 {
		return bytes.Equal(metadata, to.metadata)
	}
	return streammeta.Same(metadata, to.metadata)
}

// setMetadata is Client.SetRawMetadata with an id that ends with copiedMark.
func (t *serverSink) setMetadata(
	ctx context.Context, name string, expected eventstore.ExpectedVersion, metadata []byte,
) (eventstore.WriteResult, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	e := eventstore.EventData{ID: uuid.New(), Type: streammeta.EventType, JSON: true, Data: metadata}
	copy(e.ID[len(e.ID)-len(copiedMark):], copiedMark)
	return t.Client.AppendOne(ctx, streammeta.Prefix+name, expected, e, t.calls())
}
