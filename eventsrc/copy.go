package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Lister is a [Storage] that can list its streams. Except for the result of [Join], every storage in this repository
// implements it, but the results of [On] and [Memory] need a type assertion: storage.(eventsrc.Lister). On a server,
// listing requires permission to read $all.
type Lister interface {
	Storage
	// Streams yields the name of each stream that begins with prefix, once.
	Streams(ctx context.Context, prefix string) iter.Seq2[string, error]
}

// CopyStreams copies the streams of a category from an old storage to a new one, while your programs use both through
// [Join]. It yields the name of each stream once that stream is copied, or with an error if it cannot be, and then
// continues with the next. An error with an empty name ends the sequence, and means that the streams could not be
// listed, that a server failed or that ctx is done. The error of ctx also ends it if it comes with a name.
//
// Events and metadata are copied as described for Join. If a stream already has events in both storages, CopyStreams
// first compares all of them.
//
// If both storages come from [On], CopyStreams works like the "eventstore copy" command and yields all names at the
// end. In that case it also copies truncated and deleted streams, using hidden $filler events in place of the missing
// ones. It does not delete or truncate a stream whose events the new storage already has. A server's default ACLs are
// not copied, so set them first. If either storage is wrapped in another type, a truncated stream fails with
// [ErrTruncated].
//
// It is safe to run CopyStreams again after an interruption, because it copies only what is missing. When it has
// finished, your programs can switch to the new storage alone.
func CopyStreams(ctx context.Context, to Storage, from Lister, category string) iter.Seq2[string, error] {
	j := joined{to, from}
	return func(yield func(string, error) bool) {
		source, isFromServer := from.(clientStorage)
		target, isToServer := to.(clientStorage)
		if isFromServer && isToServer && category != "" {
			copyBetweenServers(ctx, target, source, category, yield)
			return
		}

		for stream, err := range from.Streams(context.WithValue(ctx, listMetadataKey{}, true), category+"-") {
			if err == nil {
				if err = j.checkAndCopy(ctx, stream); err != nil {
					err = fmt.Errorf("copy %q: %w", stream, err)
				}
			}
			if !yield(stream, err) {
				return
			}

			if ctx.Err() != nil {
				isReported := stream == "" || errors.Is(err, ctx.Err())
				// Tell the caller that we stopped early, or it would assume that every stream has been attempted.
				if !isReported {
					yield("", pause.ContextError(ctx, nil))
				}
				return
			}
		}
	}
}

func copyBetweenServers(ctx context.Context, to, from clientStorage, category string, yield func(string, error) bool) {
	plan := streamcopy.NewPlan(streamcopy.Options{
		Select:       scope.Selection{Category: category},
		Unordered:    true,
		InUse:        true,
		AcceptAccess: true,
	})
	report, err := plan.Run(ctx, streamcopy.FromServer(streamcopy.Server(from.Server)), streamcopy.ToServer(streamcopy.Server(to.Server)))
	switch {
	case err == nil || errors.Is(err, streamcopy.ErrIncomplete):
		report.Each()(yield)
	case !errors.Is(err, streamcopy.ErrNothing):
		yield("", err)
	}
}

// checkAndCopy copies a stream to the new storage, but fails if the two storages disagree about an event.
func (j joined) checkAndCopy(ctx context.Context, stream string) error {
	// Routine copies compare only one event, for speed. Compare them all now, before the old storage is retired.
	var older eventstore.Page
	hasEvents := false
	target := engine.NewStreams(j.to)
	for e, err := range engine.Events(ctx, target, stream, 0) {
		if err != nil {
			return err
		}

		to := e.Original()
		if n := len(older.Events); n == 0 || older.Events[n-1].Original().Number < to.Number {
			if older, err = j.from.ReadPage(ctx, stream, to.Number, engine.PageSize); err != nil {
				return err
			}
		}
		hasEvents = true
		if len(older.Events) == 0 {
			break
		}
		if from := findEvent(older, to.Number); from != nil {
			if err := checkSame(to, from); err != nil {
				return err
			}
		}
	}

	if err := j.copy(ctx, stream); err != nil || !hasEvents {
		return err
	}
	if err := engine.AwaitStandbys(ctx, target); err != nil { // an earlier copy may have stopped waiting
		return err
	}

	// j.copy skips the metadata if the new storage already had every event.
	_, sources, err := locate(ctx, j.from, stream)
	if err != nil {
		return err
	}
	return copyMetadata(ctx, j.to, stream, sources)
}

// listMetadataKey is the context key under which CopyStreams asks a server to also list the streams that have only
// metadata so far. A context value gets through when the program wraps the storage in its own type.
type listMetadataKey struct{}

// Streams finds the streams by reading $all, which requires permission to do so.
func (s clientStorage) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	if ctx.Value(listMetadataKey{}) == nil {
		return s.names(ctx, eventstore.StreamPrefix(prefix), "")
	}

	const metadata = "$$"
	return s.names(ctx, eventstore.StreamPrefix(prefix, metadata+prefix), metadata)
}

// names lists streams by scanning the server's log for events that pass the filter. It yields each name once.
func (s clientStorage) names(ctx context.Context, filter eventstore.ReadOption, trim string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		found := make(map[string]bool)
		for e, err := range s.Client.ReadAll(ctx, eventstore.Start, s.Calls, filter, eventstore.RawLinks()) {
			if err != nil {
				yield("", err)
				return
			}
			if name := strings.TrimPrefix(e.Original().Stream, trim); !found[name] {
				found[name] = true
				if !yield(name, nil) {
					return
				}
			}
		}
	}
}

func (m *memory) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		m.mu.Lock()
		var names []string
		for name, s := range m.streams {
			if strings.HasPrefix(name, prefix) && s.last() >= 0 {
				names = append(names, name)
			}
		}
		m.mu.Unlock()

		slices.Sort(names)
		for _, name := range names {
			if ctx.Err() != nil {
				yield("", pause.ContextError(ctx, nil))
				return
			}
			if !yield(name, nil) {
				return
			}
		}
	}
}
