package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
)

const (
	scavengeCheck = 10 * time.Second // how often the program looks at the log
	scavengeRetry = 10 * time.Minute // after a failure, such as a full disk
	leastGrowth   = 32 << 20         // of the log between two scavenges
)

// scavenger frees the room of compacted events in the program's own server. A scavenge copies the whole file. So the next one
// begins when the log has grown by the size of that copy, and all copies together take a time in proportion to what is written.
type scavenger struct {
	client      *eventstore.Client
	stream      string // has the last scavenged
	folder      string // or "" for a server in memory
	leastGrowth int64
	log         *slog.Logger
}

// scavenged is the state after a scavenge.
type scavenged struct {
	Position int64 `json:"position"` // of the end of the log
	Size     int64 `json:"size"`     // of the file
}

// start scavenges from time to time, until stop is called.
func (s *scavenger) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(bookkeeping.Mark(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for wait := scavengeCheck; ; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(wait):
			}
			wait = scavengeCheck
			if err := s.scavengeIfDue(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, eventstore.ErrScavengeInProgress) {
				s.log.LogAttrs(ctx, slog.LevelWarn, "automatic scavenge failed, retrying later", slog.Any("err", err))
				wait = scavengeRetry
			}
		}
	}()
	return func() { cancel(); <-done }
}

func (s *scavenger) scavengeIfDue(ctx context.Context) error {
	var last scavenged
	if _, err := layout.LastStored(ctx, s.client, s.stream, &last); err != nil {
		return err
	}
	end, err := s.client.LastEvent(ctx, eventstore.AllStreams, eventstore.RawLinks())
	if err != nil || end.Position.Commit-last.Position < max(last.Size, s.leastGrowth) {
		return err
	}
	began := time.Now()
	result, err := s.client.Scavenge(ctx)
	if err != nil {
		return err
	}
	last = scavenged{Position: end.Position.Commit}
	if s.folder != "" {
		file, err := os.Stat(filepath.Join(s.folder, "eventstore.db"))
		if err != nil {
			return err
		}
		last.Size = file.Size()
	}
	s.log.LogAttrs(ctx, slog.LevelInfo, "events scavenged", slog.Int64("removed_bytes", result.Saved), slog.Int64("file_bytes", last.Size),
		slog.String("took", time.Since(began).Round(time.Millisecond).String()))
	if _, err := s.client.AppendOne(ctx, s.stream, eventstore.Any, eventstore.JSONEvent("scavenged", last)); err != nil {
		return err
	}
	bookkeeping.Limit(ctx, s.client, s.stream, 1)
	return nil
}
