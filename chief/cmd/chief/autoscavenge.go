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
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	scavengeCheckInterval = 10 * time.Second // how often to check whether a scavenge is due
	scavengeRetryDelay    = 10 * time.Minute // the retry delay after a failed scavenge, such as on a full disk
	minGrowth             = 32 << 20         // the log must grow by at least this many bytes between two scavenges
)

// scavenger reclaims the disk space of compacted events in the embedded server.
//
// A scavenge copies the whole database file, so the next scavenge waits until the log has grown by the size of that
// copy. This keeps the total time spent copying proportional to the amount of data written.
type scavenger struct {
	client    *eventstore.Client
	stream    string // the stream that records the most recent scavenge
	dir       string // the database directory; empty if the events are kept in memory
	minGrowth int64
	log       *slog.Logger
}

// scavengeRecord is stored after each scavenge. It determines when the next scavenge is due.
type scavengeRecord struct {
	Position int64 `json:"position"` // the log position of the last event before the scavenge
	Size     int64 `json:"size"`     // the size of the database file after the scavenge, in bytes
}

// run scavenges whenever enough data has been written, until ctx is done.
func (s *scavenger) run(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	for wait := scavengeCheckInterval; pause.For(ctx, wait) == nil; {
		wait = scavengeCheckInterval
		if err := s.scavengeIfDue(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, eventstore.ErrScavengeInProgress) {
			s.log.LogAttrs(ctx, slog.LevelWarn, "automatic scavenge failed, retrying later", slog.Any("err", err))
			wait = scavengeRetryDelay
		}
	}
}

func (s *scavenger) scavengeIfDue(ctx context.Context) error {
	var last scavengeRecord
	if _, err := layout.LastStored(ctx, s.client, s.stream, &last); err != nil {
		return err
	}
	end, err := s.client.LastEvent(ctx, eventstore.AllStreams, eventstore.RawLinks())
	if err != nil || end.Position.Commit-last.Position < max(last.Size, s.minGrowth) {
		return err
	}

	start := time.Now()
	result, err := s.client.Scavenge(ctx)
	if err != nil {
		return err
	}

	last = scavengeRecord{Position: end.Position.Commit}
	if s.dir != "" {
		file, err := os.Stat(filepath.Join(s.dir, "eventstore.db"))
		if err != nil {
			return err
		}
		last.Size = file.Size()
	}
	s.log.LogAttrs(ctx, slog.LevelInfo, "events scavenged", slog.Int64("removed_bytes", result.Saved), slog.Int64("file_bytes", last.Size),
		slog.String("took", time.Since(start).Round(time.Millisecond).String()))

	if _, err := s.client.AppendOne(ctx, s.stream, eventstore.Any, eventstore.JSONEvent("scavenged", last)); err != nil {
		return err
	}
	bookkeeping.Limit(ctx, s.client, s.stream, 1)
	return nil
}
