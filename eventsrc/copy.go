package eventsrc

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/pause"
)

// Lister is a Storage that can list its streams. All storages of this module can.
type Lister interface {
	Storage
	// Streams returns the names of the streams that begin with prefix, each once.
	Streams(ctx context.Context, prefix string) iter.Seq2[string, error]
}

// CopyStreams copies the streams of a category from an old storage to a new one, while programs use Join with both. It
// returns the name of each stream when the stream is copied, or with the error if it cannot be copied. Then it goes on with
// the next one. An error with an empty name is the last: the streams cannot be listed.
//
// Repeat it after an interruption: it copies only what is missing. Afterwards, the programs can use the new storage alone.
func CopyStreams(ctx context.Context, to Storage, from Lister, category string) iter.Seq2[string, error] {
	j := joined{to, from}
	return func(yield func(string, error) bool) {
		for stream, err := range from.Streams(ctx, category+"-") {
			if err == nil {
				if err = j.copy(ctx, stream); err != nil {
					err = fmt.Errorf("copy %q: %w", stream, err)
				}
			}
			if !yield(stream, err) || ctx.Err() != nil {
				return
			}
		}
	}
}

// Streams reads the log of the server to find the first event of each stream. The user needs the right to read $all.
func (s clientStorage) Streams(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		found := make(map[string]bool)
		for e, err := range s.Client.ReadAll(ctx, eventstore.Start, s.Calls, eventstore.StreamPrefix(prefix), eventstore.RawLinks()) {
			if err != nil {
				yield("", err)
				return
			}
			if name := e.Original().Stream; !found[name] {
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
